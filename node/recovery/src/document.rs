//! Reads and writes the JSON files that pass between the steps of a recovery.

use crate::check::Document;
use crate::info::Info;
use crate::plan::Plan;
use crate::planner;
use flotilla_config::exit::{Code, Failure};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::Path;

pub(crate) const INFO: &str = "RecoveryInfo";
pub(crate) const PLAN: &str = "RecoveryPlan";

/// The maximum size of a file that `plan` or `apply` reads. A replica takes less than a kilobyte unless its
/// keys are long.
pub(crate) const FILE_BYTES_MAX: u64 = 256 << 20;

impl Info {
    /// Reads and validates the output of `collect`.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing, too large or invalid.
    pub fn read(path: &Path) -> Result<Info, Failure> {
        read(INFO, path)
    }

    /// Returns the text that [`Self::read`] accepts.
    pub fn to_json(&self) -> String {
        write(INFO, self)
    }
}

impl Plan {
    /// Reads and validates the output of `plan -o json`.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing, too large or invalid.
    pub fn read(path: &Path) -> Result<Plan, Failure> {
        read(PLAN, path)
    }

    /// Returns the text that [`Self::read`] accepts.
    pub fn to_json(&self) -> String {
        write(PLAN, self)
    }
}

/// Makes a plan and validates it as `apply` would, because files that are each valid can still contradict
/// each other.
///
/// # Errors
///
/// Fails if the files contradict each other or `lost`.
pub fn checked_plan(infos: &[Info], lost: Option<BTreeSet<u64>>, drop_merged: bool) -> Result<Plan, Failure> {
    let plan = planner::plan(infos, lost, drop_merged)?;
    plan.check().map_err(|why| {
        Failure::new(
            Code::Usage,
            format!("the files do not produce a valid plan: {why}"),
        )
        .hint("collect them again")
    })?;
    Ok(plan)
}

/// Serializes `what` as JSON, adding the fields `apiVersion` and `kind`.
pub(crate) fn write(kind: &str, what: &impl Serialize) -> String {
    let mut text = serde_json::to_value(what).expect("plain data always serializes");
    text["apiVersion"] = "v1".into();
    text["kind"] = kind.into();
    text.to_string()
}

pub(crate) fn read<T: Document>(kind: &str, path: &Path) -> Result<T, Failure> {
    let at = path.display();
    let text = read_at_most(path, FILE_BYTES_MAX)
        .map_err(|error| Failure::new(Code::NotFound, format!("cannot read {at}: {error}")))?;
    let made_by = match kind {
        PLAN => "`flotilla debug recover plan -o json`",
        _ => "`flotilla debug recover collect`",
    };
    let text = text.ok_or_else(|| format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20));
    text.and_then(|text| parse(kind, &text)).map_err(|why| {
        let message = format!("{at} is not valid output of {made_by}: {why}");
        Failure::new(Code::Usage, message).hint("pass a file from that command, or create it again")
    })
}

/// Returns the contents of a file or a pipe, or `None` if they are longer than `most` bytes.
fn read_at_most(path: &Path, most: u64) -> std::io::Result<Option<Vec<u8>>> {
    let file = File::open(path)?;
    let mut text = Vec::new();
    if file.metadata()?.len() > most {
        return Ok(None);
    }
    flotilla_files::text::decode(file)
        .take(most + 1)
        .read_to_end(&mut text)?;
    Ok((text.len() as u64 <= most).then_some(text))
}

/// Decodes and validates a JSON document of the given `kind`. The error describes the problem.
pub(crate) fn parse<T: Document>(kind: &str, text: &[u8]) -> Result<T, String> {
    #[derive(Deserialize)]
    struct Header {
        kind: Option<String>,
    }
    let header: Header = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    if header.kind.as_deref() != Some(kind) {
        return Err(format!(
            "its kind is {}",
            header.kind.as_deref().unwrap_or("nothing")
        ));
    }
    let document: T = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    document.check()?;
    Ok(document)
}
