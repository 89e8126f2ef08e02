//! `pennon schema`: JSON Schemas for editors and validators.

use clap::Args;
use clap::builder::PossibleValuesParser;
use pennon_cli::failure::Failure;
use pennon_cli::output::terminal::Terminal;
use pennon_editing::kinds::{KINDS, KindSpec};
use pennon_server::http::json_schema;

#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  pennon schema policy > policy.schema.json

Associate the schema with your files in your editor, for example with json.schemas in VS Code.")]
pub(crate) struct SchemaCommand {
    /// Kind of document
    #[arg(value_parser = names())]
    kind: String,
}

fn names() -> PossibleValuesParser {
    let kinds = KINDS.iter().filter(|spec| spec.exported);
    PossibleValuesParser::new(kinds.map(KindSpec::name).chain(["change-set"]))
}

impl SchemaCommand {
    pub(crate) fn run(&self, terminal: &Terminal) -> Result<(), Failure> {
        let missing = || Failure::usage(format!("no schema for {}", self.kind));
        terminal.value(&json_schema(&self.kind).ok_or_else(missing)?)
    }
}
