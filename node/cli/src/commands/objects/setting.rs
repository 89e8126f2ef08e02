//! `pennon setting get`: effective values, defaults and maximums.
//!
//! What must hold: a setting that nobody stored has its defaults, and those are shown; so `get` asks
//! for what is in force, and its `-o json` is that answer.

use pennon_client::api::{ObjectName, ops};
use pennon_evaluator::{Limit, Limits, Retention, Setting};
use serde_json::Value;

use super::heading;
use crate::commands::lists::print_rows;
use crate::failure::Failure;
use crate::output::terminal::{Cell, Paint};
use crate::remote::connection::CliContext;

pub(super) async fn get(context: &CliContext, place: &ObjectName) -> Result<(), Failure> {
    let setting = context
        .call(ops::GetEffectiveSetting::new(&place.key))
        .await?;
    if !context.terminal.is_table() {
        return context.terminal.value(&setting.json());
    }

    match &setting.stored {
        None => {
            let name = context.terminal.paint(&place.key, Paint::Bold);
            context
                .terminal
                .line(format!("{name}  not set: using defaults"))?;
        }
        Some(stored) => heading(context, stored)?,
    }
    let meaning = |name: &str| match place.key == Setting::Limits.as_str() {
        true => about(Limits::DEFAULT.list(), name),
        false => about(Retention::DEFAULT.list(), name),
    };
    let fields = setting.effective.iter();
    print_rows(
        context,
        &["NAME", "EFFECTIVE", "DEFAULT", "MAXIMUM", "DESCRIPTION"],
        fields.map(|(name, value)| {
            let default = setting.default.get(name).unwrap_or(&Value::Null);
            let greatest = setting.greatest.get(name).unwrap_or(&Value::Null);
            let in_force = match value == default {
                true => Cell::from(value.to_string()),
                false => Cell::painted(value.to_string(), Paint::Good),
            };
            vec![
                name.as_str().into(),
                in_force,
                default.to_string().into(),
                greatest.to_string().into(),
                meaning(name).into(),
            ]
        }),
    )
}

fn about(mut fields: impl Iterator<Item = Limit>, name: &str) -> &'static str {
    let found = fields.find(|field| field.name == name);
    found.map_or("", |field| field.about)
}
