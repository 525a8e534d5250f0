//! `flotilla tenant rm`, which removes a tenant from the table of users, and then watches the nodes delete its keys.

use crate::access_client::{edit, report};
use crate::bulk::interruption;
use crate::connect::{ConnectArguments, with_client};
use crate::layout::Part::Line;
use crate::output::Format;
use crate::wait::{poll, show_change};
use crate::{confirm, inquire};
use clap::Args;
use flotilla_access::{DEFAULT_TENANT, Edit};
use flotilla_client::Client;
use flotilla_config::exit::{Code, Failure};
use flotilla_placement::words::{counted, size};
use flotilla_server::admin::documents::Query;
use serde_json::{Value, json};
use std::time::Duration;

/// The pause between two queries for the keys that are left.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest wait for the deletion, whose duration does not depend on the number of keys.
const DELETION_TIMEOUT: Duration = Duration::from_secs(60);
const CONTINUES: &str = "the nodes keep trying, and `flotilla tenant ls` shows the keys that are left; `flotilla status` shows \
    whether a range is unavailable";

#[derive(Debug, Args)]
pub(crate) struct RemoveArguments {
    /// The name of the tenant.
    name: String,
    /// Do not ask for confirmation before keys are deleted.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

pub(super) fn run(arguments: &RemoveArguments, format: Format) -> Result<(), Failure> {
    let RemoveArguments { name, connection, .. } = arguments;
    if name == DEFAULT_TENANT {
        return Err(Failure::new(Code::Usage, "the tenant default cannot be removed")
            .hint("FLUSHALL deletes its keys"));
    }
    // The connection is not kept during the question, because nothing would serve it meanwhile.
    let query = Query::Tenants {
        only: Some(name.clone()),
    };
    let tenant = &with_client(connection, async |client| {
        Ok(inquire::fetch(client, connection, &query).await?.json["items"][0].take())
    })?;
    if !arguments.yes {
        confirm::deletion(&format!("the tenant {name} and its {}", contents(tenant)), name)?;
    }
    with_client(connection, async |client| {
        let applied = edit(client, Edit::RemoveTenant(name.clone())).await?;
        tokio::select! {
            biased;
            () = interruption() => {
                let message = format!("the command was interrupted after it had removed the tenant {name}");
                return Err(Failure::new(Code::Interrupted, message).hint("the nodes delete its keys by themselves"));
            }
            deleted = await_deletion(client, arguments, &tenant["id"], format) => deleted?,
        }
        let details = json!({ "tenant": name, "keys": tenant["keys"], "bytes": tenant["bytes"] });
        let layout = &[Line(
            "removed the tenant {tenant}, and deleted {keys:count key} with {bytes:size}",
        )];
        report(&applied, details, layout, format);
        Ok(())
    })
}

/// Describes the keys and the bytes in an item of the document.
fn contents(item: &Value) -> String {
    let number = |field: &str| item[field].as_u64().unwrap_or_default();
    let keys = counted(number("keys") as usize, "key");
    let more = if item["complete"] == false { " or more" } else { "" };
    format!("{keys}{more} with {}", size(number("bytes")))
}

/// Waits until the removed tenant with this `id` has no keys.
async fn await_deletion(
    client: &Client,
    arguments: &RemoveArguments,
    id: &Value,
    format: Format,
) -> Result<(), Failure> {
    // Every answer lists the removed tenants, and that for the default tenant is short.
    let query = Query::Tenants {
        only: Some(DEFAULT_TENANT.to_owned()),
    };
    let mut shown = None;
    let look = async || {
        let document = inquire::fetch(client, &arguments.connection, &query).await?;
        let mut removed = document.json["removed"].as_array().into_iter().flatten();
        let left = removed.find(|tenant| tenant["id"] == *id);
        let progress = left
            .filter(|left| left["keys"] != 0)
            .map(|left| format!("deleting {}", contents(left)));
        show_change(&mut shown, progress, format);
        Ok(left.is_none().then_some(()))
    };
    let outcome = poll(POLL_INTERVAL, Some(DELETION_TIMEOUT), look).await;
    let unfinished = |why: &str| {
        let message = format!("removed the tenant {}, but {why}", arguments.name);
        Failure::new(Code::TimedOut, message).hint(CONTINUES)
    };
    match outcome {
        Ok(Some(())) => Ok(()),
        Ok(None) => Err(unfinished("its keys are not deleted yet")),
        Err(failure) => Err(unfinished(&format!(
            "cannot follow the deletion of its keys: {}",
            failure.message
        ))),
    }
}
