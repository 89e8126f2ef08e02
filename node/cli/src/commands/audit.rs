//! `pennon audit`: who changed what, over all objects.
//!
//! What must hold: what is printed with `-o json` has the lines as the node gave them, and says with
//! `next` when there is more.

use clap::Args;
use clap::builder::PossibleValuesParser;
use pennon_client::Version;
use pennon_client::api::{Audit, AuditLine, Origin, ops};
use pennon_raft_store::command::Kind;

use crate::commands::objects::lists::{moment, print_rows};
use crate::failure::Failure;
use crate::output::terminal::{Cell, Paint, object_name};
use crate::remote::connection::Asking;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  pennon audit --env production --actor alice
  pennon audit --key checkout.new-ui --since 1200
  pennon audit --from 2026-11-22T10:00:00Z --to 2026-11-22T11:00:00Z -o json

To see one change in detail:  pennon flag diff KEY --to VERSION")]
pub struct AuditCommand {
    /// Only changes whose key, actor or reason contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,

    /// Filter by actor
    #[arg(long, value_name = "WHO")]
    actor: Option<String>,

    /// Filter by object kind
    #[arg(long, value_name = "KIND", 
        value_parser = PossibleValuesParser::new(Kind::ALL.map(Kind::as_str)))]
    kind: Option<String>,

    /// Filter by environment, including changes to the environment itself
    #[arg(short, long, value_name = "ENV")]
    env: Option<String>,

    /// Filter by object key
    #[arg(long, value_name = "KEY")]
    key: Option<String>,

    /// Only changes after this version
    #[arg(long, value_name = "VERSION")]
    since: Option<Version>,

    /// Only changes before this version
    #[arg(long, value_name = "VERSION")]
    before: Option<Version>,

    /// Only changes at or after this time (RFC 3339)
    #[arg(long, value_name = "TIME")]
    from: Option<String>,

    /// Only changes before this time (RFC 3339)
    #[arg(long, value_name = "TIME")]
    to: Option<String>,

    /// Number of changes to show. JSON and YAML output also has the rest of the last change set
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
}

impl AuditCommand {
    /// Lists the changes, from the newest.
    pub async fn run(&self, asking: Asking) -> Result<(), Failure> {
        let before = self.before.map(|version| version.to_string());
        let list = ops::ListAudit::new()
            .search(self.search.as_deref())
            .actor(self.actor.as_deref())
            .kind(self.kind.as_deref())
            .environment(self.env.as_deref())
            .key(self.key.as_deref())
            .since_version(self.since)
            .from(self.from.as_deref())
            .to(self.to.as_deref())
            .before(before.as_deref())
            .values(asking.values());
        let audit = asking.admin.call_first(list, self.limit).await?;
        if !asking.terminal.is_table() {
            let mut body = audit.json();
            // It counts only the last page.
            body.as_object_mut()
                .map(|fields| fields.shift_remove("scanned"));
            return asking.terminal.value(&body);
        }
        let header = ["VERSION", "WHEN", "WHO", "WHAT", "OBJECT", "WHY"];
        let Audit {
            items: mut lines,
            next,
            ..
        } = audit.into_inner();
        let rest = lines.split_off(lines.len().min(self.limit as usize));
        print_rows(&asking, &header, lines.into_iter().map(row))?;
        if let Some(version) = rest.first().map(|line| line.version.get()) {
            asking.terminal.note(format!(
                "{} more in version {version}: --since {} --before {} --limit 10000",
                rest.len(),
                version - 1,
                version + 1
            ));
        }
        if let Some(next) = next {
            asking.terminal.note(format!("Next page: --before {next}"));
        }
        Ok(())
    }
}

/// The actor with the approval. It is in this column because nobody can write it there, unlike in a reason.
pub(crate) fn who(origin: &Origin) -> String {
    let actor = &origin.updated_by;
    match (&origin.approved_by, origin.is_override) {
        (Some(admin), Some(true)) => format!("{actor}, override by {admin}"),
        (Some(approver), _) => format!("{actor}, approved by {approver}"),
        (None, _) => actor.clone(),
    }
}

fn row(line: AuditLine) -> Vec<Cell> {
    let op = line.op.as_str();
    let paint = match op {
        "create" => Paint::Good,
        "delete" => Paint::Warn,
        _ => Paint::Dim,
    };
    vec![
        line.version.to_string().into(),
        Cell::painted(moment(&line.origin.updated_at), Paint::Dim),
        who(&line.origin).into(),
        Cell::painted(op, paint),
        object_name(&line.object).into(),
        line.origin.reason.unwrap_or_default().into(),
    ]
}
