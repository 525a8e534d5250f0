//! `flotilla restore`, which loads a backup into a running cluster, and resumes or aborts such a load.

mod tenants;

use super::access_client::warn_of_unconfirmed;
use super::backup::{IdentityArguments, RepositoryArguments, report_damage, with_progress};
use super::bulk::{
    ChoiceArguments, KeyArguments, block_on, connect_cluster, free_bytes, interruptible, least_options, rate,
};
use super::connect::ConnectArguments;
use super::layout::Layout;
use super::layout::Part::{Each, Line};
use super::output::{self, Format, KeyFormat};
use super::tenant_choice::limits;
use super::user::UserImport;
use crate::backup::backup_failure;
use flotilla_config::exit::{Code, Failure};

use clap::{ArgGroup, Args};
use flotilla_backup::cut::{Cluster, Scope};
use flotilla_backup::format::format_time;
use flotilla_backup::merge::{Choice, Mapping, Selection};
use flotilla_backup::restore::{Abort, AbortEffect, Outcome, Restore, Settings};
use flotilla_backup::share::Share;
use flotilla_backup::{Progress, RateLimit};
use flotilla_client::internal::protocol::spans::stored_key;
use flotilla_kv::database;
use serde_json::json;
use tenants::TenantPlan;

const RESUME_OR_ABORT: &str =
    "the keys may still be fenced: repeat the command to resume, or add --abort to it";

const RESTORED: Layout = &[
    Line(
        "{replaced?}[{dryRun?}would delete|deleted] all keys that the target had in the restored part of the key space",
    ),
    Line(
        "[{dryRun?}would load|loaded] {keys:count key} ({bytes:size})\
         [{expired?}, without {expired:count expired key} (see --shift-deadlines)]",
    ),
    Line("{addedTenants?}[{dryRun?}would add|added] {addedTenants:count tenant}: {addedTenants:list}"),
    Line("{password?}its password is {password}"),
    Each("users", UserImport::LAYOUT),
    Line(
        "{dryRun?}would restore the state of {time}: {fence}|{complete?}restored the state of {time}|\
         this share is done; the restore is complete when all other shares are",
    ),
];

const ABORTED: &str = "{dryRun?}would abort the restore of {fence}, and [{emptied?}delete all keys of its target|keep the old keys]|\
    aborted the restore of {fence}; [{emptied?}its target is now empty|the old keys are unchanged]";

#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of the command")]
#[command(group(ArgGroup::new("renamed").args(["prefix", "tenant"]).multiple(true)))]
pub(super) struct RestoreArguments {
    #[command(flatten)]
    repository: RepositoryArguments,
    #[command(flatten)]
    identity: IdentityArguments,
    #[command(flatten)]
    choice: ChoiceArguments,
    #[command(flatten)]
    keys: KeyArguments,
    /// Restore only this tenant, and create it if it is missing [default: all tenants of the backup].
    ///
    /// The other tenants keep serving. With --prefix or --database, the default is the tenant `default`. A tenant's own
    /// user can restore only that tenant, and needs no flag.
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Restore the keys of --prefix under this prefix instead, or without --prefix, into the tenant with this name.
    ///
    /// A new tenant gets the settings of the original, a new password, and none of its users.
    #[arg(long = "as", value_name = "PREFIX", requires = "renamed")]
    new_name: Option<String>,
    /// Delete all keys that the target has, including those that the backup lacks.
    ///
    /// The command asks for confirmation, and reads all needed parts once before it deletes anything.
    #[arg(long)]
    replace: bool,
    /// Also import the users of a backup that was created with --users, before the keys are loaded.
    ///
    /// Users that exist with other settings need --replace. Other users are kept.
    #[arg(long, conflicts_with = "abort")]
    users: bool,
    /// Do not ask for confirmation before keys are deleted.
    #[arg(long, short)]
    yes: bool,
    /// Add the backup's age to each deadline, so that keys get the time to live that they had then.
    ///
    /// Without this flag, keys whose deadline has passed by the cluster's clock are counted and left out.
    #[arg(long)]
    shift_deadlines: bool,
    /// Load at most this many bytes of keys and values a second, such as 50MB.
    #[arg(long, value_name = "SIZE", value_parser = rate)]
    rate: Option<u64>,
    /// Load only the Kth of N shares, so that N machines can restore together.
    ///
    /// Run the same command once for each K from 1 to N, in any order. The process that finishes last removes the
    /// fence. A restore can be resumed with another N, or without this flag. It cannot be combined with --replace,
    /// because a share that starts after the restore has ended would replace the keys again.
    #[arg(long, value_name = "K/N", conflicts_with = "replace")]
    share: Option<Share>,
    /// Make all checks, read all needed parts and count their keys, but change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Give up an interrupted restore: delete the keys behind its fence, and remove the fence.
    ///
    /// Stop all processes of the restore first, and pass the same --tenant, --prefix, --database and --as. The old keys of a
    /// --replace stay only if nothing has been loaded yet. The repository need not be readable.
    #[arg(long)]
    abort: bool,
    #[command(flatten)]
    connection: ConnectArguments,
}

impl RestoreArguments {
    /// Returns the name of the tenant that gets a copy of another one.
    fn copy_name(&self) -> Option<&str> {
        self.new_name.as_deref().filter(|_| !self.keys.has_prefix())
    }
}

pub(super) fn run(arguments: &RestoreArguments, format: Format) -> Result<(), Failure> {
    if arguments.users && arguments.copy_name().is_some() {
        let message =
            "a copy of a tenant cannot have the original's users, because a password selects its tenant";
        return Err(
            Failure::new(Code::Usage, message).hint("leave out --users, and the copy gets a new password")
        );
    }
    let mut mapping = Mapping::from(arguments.keys.scope()?);
    if let (Mapping::Prefix { to, .. }, Some(text)) = (&mut mapping, &arguments.new_name)
        && arguments.keys.has_prefix()
    {
        *to = arguments.keys.decode(text)?;
    }
    let report = block_on(async {
        if arguments.abort {
            return abort(arguments, mapping, format).await;
        }
        let outcome = restore(arguments, &mapping, format).await;
        if !arguments.dry_run && outcome.as_ref().is_err_and(|it| it.code == Code::Corruption) {
            report_damage(&arguments.repository.open()?, &arguments.connection).await;
        }
        outcome
    })?;
    output::print(&report);
    Ok(())
}

async fn restore(arguments: &RestoreArguments, mapping: &Mapping, format: Format) -> Result<String, Failure> {
    let repository = arguments.repository.open()?;
    let identity = arguments.identity.load().await?;
    let choice = arguments.choice.choice();
    let mut selection = Selection::choose(repository, identity, &choice, mapping)
        .await
        .map_err(backup_failure)?;
    super::backup::warn_of_future(&selection.repository).await;
    let cluster = connect_cluster(&arguments.connection).await?;
    let mut plan = TenantPlan::begin(arguments, &cluster.client()).await?;
    let tenant = plan
        .map(&mut selection, &choice, &cluster)
        .await
        .map_err(backup_failure)?;
    arguments.keys.check_database(tenant)?;
    let cluster = cluster.with_tenant(tenant);
    let target = selection.mapping.target();
    let settings = settings(arguments, &cluster, &plan).await?;
    let share = settings.share;
    if !arguments.users {
        plan.plan_logins(share)?;
    }
    let restore = Restore::inspect(&cluster, selection, settings)
        .await
        .map_err(backup_failure)?;
    let users = if arguments.users && share.is_first() {
        let text = restore.users().await.map_err(backup_failure)?;
        Some(UserImport::of_backup(&cluster.client(), &text, &plan.restored, arguments.replace).await?)
    } else {
        None
    };
    // The user must see the restore's name and its warnings before the confirmation.
    if !arguments.dry_run {
        let verb = if restore.is_resumed() {
            "resuming the restore of"
        } else {
            "restoring"
        };
        format.remark(&format!("{verb} {}", restore.name()));
    }
    let warnings = [restore.warnings(), &plan.warnings].concat();
    warnings.iter().for_each(|warning| format.warn(warning));
    if restore.endangers_keys() && !arguments.yes && !arguments.dry_run {
        confirm(&target, plan.target.as_deref())?;
    }
    let prepare = async {
        plan.apply(&cluster.client(), share).await?;
        if let Some(users) = &users {
            warn_of_unconfirmed(&users.apply(&cluster.client(), arguments.dry_run).await?);
        }
        Ok(())
    };
    let outcome = verify_and_load(&restore, prepare, arguments.dry_run).await?;
    let mut item = json!({
    "backup": restore.backup(),
        "time": format_time(restore.backup().time_ms()),
        "fence": restore.name(),
        "keys": outcome.tally.keys,
        "bytes": outcome.tally.bytes,
        "expired": outcome.tally.expired,
        "replaced": restore.deletes_keys(),
        "resumed": restore.is_resumed(),
        "users": users.map(|users| users.json(arguments.dry_run)),
        "warnings": warnings,
        "complete": outcome.is_complete,
        "dryRun": arguments.dry_run,
    });
    plan.describe(&mut item, arguments.dry_run);
    Ok(format.render("Restore", [item], RESTORED))
}

async fn settings(
    arguments: &RestoreArguments,
    cluster: &Cluster,
    plan: &TenantPlan,
) -> Result<Settings, Failure> {
    let mut settings = Settings {
        choice: arguments.choice.choice(),
        replaces: arguments.replace,
        shifts_deadlines: arguments.shift_deadlines,
        share: arguments.share.unwrap_or(Share::WHOLE),
        rate: RateLimit::new(arguments.rate),
        limits: limits(cluster).await?,
        split_bytes: 0,
        free_bytes: Vec::new(),
        has_users: arguments.users || (plan.target.is_none() && plan.creates_tenants()),
        tenant: plan.target.clone(),
        source_tenant: plan.source.clone(),
    };
    // A tenant's own user may neither split ranges nor see the disks.
    if !plan.is_own {
        settings.split_bytes = least_options(cluster).await?("split.bytes")?;
        settings.free_bytes = free_bytes(cluster).await?;
    }
    Ok(settings)
}

/// Verifies the backup if that is needed, and then runs `before_load` and loads the keys unless this is a dry run.
async fn verify_and_load(
    restore: &Restore,
    before_load: impl Future<Output = Result<(), Failure>>,
    is_dry: bool,
) -> Result<Outcome, Failure> {
    let progress = Progress::default();
    let chain = with_progress("reading changes", &progress, restore.open(&progress)).await?;
    if is_dry || restore.needs_verification(&chain).await.map_err(backup_failure)? {
        progress.reset();
        let tally = with_progress("verifying", &progress, restore.verify(&chain, &progress)).await?;
        if is_dry {
            let is_complete = false;
            return Ok(Outcome { tally, is_complete });
        }
    }
    before_load.await?;
    progress.reset();
    let load = with_progress("loading", &progress, restore.run(&chain, &progress));
    interruptible("the restore", RESUME_OR_ABORT, load).await
}

async fn abort(arguments: &RestoreArguments, mapping: Mapping, format: Format) -> Result<String, Failure> {
    // A backup of one prefix narrows the target. Without the repository, the arguments must name that prefix.
    let narrowed = async {
        let repository = arguments.repository.open().ok()?;
        Selection::choose(repository, None, &Choice::Newest, &mapping)
            .await
            .ok()
    };
    let mapping = narrowed.await.map_or(mapping, |selection| selection.mapping);
    let cluster = connect_cluster(&arguments.connection).await?;
    let plan = TenantPlan::begin(arguments, &cluster.client()).await?;
    let mapping = plan.in_target(mapping)?;
    let tenant = plan.target.as_deref();
    let abort = Abort::find(&cluster, &mapping, tenant)
        .await
        .map_err(backup_failure)?;
    if !arguments.dry_run {
        if abort.effect() == AbortEffect::DeletesAllKeys && !arguments.yes {
            confirm(&mapping.target(), tenant)?;
        }
        let hint = "the keys may still be fenced: repeat the command";
        interruptible("the abort", hint, async {
            abort.run(&cluster).await.map_err(backup_failure)
        })
        .await?;
    }
    let name = abort.name();
    if abort.effect() == AbortEffect::Completes {
        let message =
            format!("the restore of {name} cannot be aborted, because clients already use some of its keys");
        return Err(Failure::new(Code::Conflict, message).hint(if arguments.dry_run {
            "all keys are loaded; repeat the restore to remove the rest of its fence"
        } else {
            "all keys were loaded, so the restore has been completed instead, and its fence is gone"
        }));
    }
    let deletes = abort.effect() != AbortEffect::KeepsOldKeys;
    let item = json!({ "fence": name, "emptied": deletes, "dryRun": arguments.dry_run });
    Ok(format.render("RestoreAbort", [item], &[Line(ABORTED)]))
}

/// Asks the user to type the prefix whose keys are about to be deleted, or the name of their `tenant`. Fails if there
/// is no terminal.
pub(super) fn confirm(target: &Scope, tenant: Option<&str>) -> Result<(), Failure> {
    let mut word = tenant.unwrap_or("all").to_owned();
    let mut keys = match target {
        Scope::Tenants(ids) if ids.len() > 1 => format!("all keys of {} tenants", ids.len()),
        Scope::All | Scope::BackedUp(_) | Scope::Tenants(_) => "all keys of all databases".to_owned(),
        Scope::Prefix { database, prefix } => {
            let stored = stored_key(*database, prefix);
            let (id, prefix) = database::split(&stored);
            if prefix.is_empty() {
                format!("all keys of database {}", id.number())
            } else {
                word = KeyFormat::Escaped.show(prefix);
                format!("the keys with the prefix `{word}` in database {}", id.number())
            }
        }
    };
    keys.extend(tenant.map(|name| format!(" of the tenant {name}")));
    super::confirm::deletion(&keys, &word)
}
