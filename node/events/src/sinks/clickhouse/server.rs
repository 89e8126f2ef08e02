//! What the sink asks about its server, because versions and database engines need different statements.

use std::sync::atomic::Ordering;

use super::{ClickHouse, SinkError, TABLE, literal};

impl ClickHouse {
    /// The database and the name of the table, as SQL expressions.
    fn names(&self) -> (String, String) {
        let table = self.config.table.as_deref().unwrap_or(TABLE);
        match table.split_once('.') {
            Some((database, name)) => (literal(database), literal(name)),
            None => ("currentDatabase()".into(), literal(table)),
        }
    }

    async fn one_value(&self, select: String) -> Result<String, SinkError> {
        let answer = self.post(format!("{select} FORMAT TabSeparated").into());
        Ok(answer.await?.trim().to_owned())
    }

    pub(super) async fn ask_server(&self) -> Result<(), SinkError> {
        let (database, _) = self.names();
        let engine = format!("SELECT engine FROM system.databases WHERE name = {database}");
        let is_replicated = self.one_value(engine).await? == "Replicated";
        let setting = "SELECT count() FROM system.settings WHERE name = 'deduplicate_insert'";
        let knows_setting = self.one_value(setting.into()).await? == "1";
        // A query's own limit replaces that of the profile, and so must not exceed it.
        let limit = "SELECT value FROM system.settings WHERE name = 'max_execution_time'";
        let seconds_max: f64 = self.one_value(limit.into()).await?.parse()?;
        self.profile_seconds_max
            .store(seconds_max.ceil() as u64, Ordering::Relaxed);
        self.has_replicated_database
            .store(is_replicated, Ordering::Relaxed);
        self.knows_deduplicate_insert
            .store(knows_setting, Ordering::Relaxed);
        Ok(())
    }

    /// Whether each of several servers has a table of its own, and so only the rows that it was sent.
    pub(in crate::sinks) async fn lacks_replication(&self) -> Result<bool, SinkError> {
        self.prepare().await?;
        if self.config.cluster.is_none() && !self.has_replicated_database.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let (database, name) = self.names();
        let engine = format!(
            "SELECT engine FROM system.tables WHERE database = {database} AND name = {name}"
        );
        // ClickHouse Cloud converts the engine to one whose name begins with Shared.
        Ok(self.one_value(engine).await? == "ReplacingMergeTree")
    }
}
