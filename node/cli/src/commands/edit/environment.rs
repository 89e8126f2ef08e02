//! `pennon env create --from` and `pennon env delete --with-policies`.

use pennon_client::api::{CopyEnvironmentEdit, DeleteEnvironmentEdit, PreviewRequest};

use super::ReviewArgs;
use crate::commands::write::WriteArgs;
use crate::failure::Failure;
use crate::remote::connection::CliContext;

pub(crate) async fn copy(
    context: &CliContext,
    from: String,
    to: String,
    is_preview: bool,
    why: WriteArgs,
) -> Result<(), Failure> {
    let summary = format!("copy of {from}");
    let copy_environment = Some(build!(CopyEnvironmentEdit {
        from,
        to,
        preview: is_preview.then_some(true)
    }));
    let review = ReviewArgs {
        why,
        ..ReviewArgs::default()
    };
    review
        .save(
            context,
            build!(PreviewRequest { copy_environment }),
            &summary,
        )
        .await
}

pub(crate) async fn delete(
    context: &CliContext,
    environment: String,
    why: WriteArgs,
) -> Result<(), Failure> {
    let summary = format!("delete {environment}");
    let delete_environment = Some(build!(DeleteEnvironmentEdit { environment }));
    let review = ReviewArgs {
        why,
        ..ReviewArgs::default()
    };
    review
        .save(
            context,
            build!(PreviewRequest { delete_environment }),
            &summary,
        )
        .await
}
