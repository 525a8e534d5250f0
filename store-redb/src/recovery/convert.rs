//! A node file of format 1 becomes a state file: what its log still holds moves to a file of its own, and the rest stays where it is.
//!
//! 1. The log's header in the node file, and then the identity row, say format 2: the version before refuses the file from here on.
//! 2. The records from the tail on are copied to the new log, whose header comes last.
//! 3. The node file is cut to the length of its state.
//!
//! After a crash before the last step all of them are taken again. A file that was stopped cleanly has no log: see `pair.rs`.

use super::one_disk::split;
use super::pair::check_origin;
use super::replay::Recovery;
use crate::disk::overlay::view;
use crate::disk::{Disk, Disks};
use crate::error::{OpenError, io_error};
use crate::limits::LOG_AT;
use crate::log::file::{check_space, length_of, read_header};
use crate::options::{Identity, Options};
use std::sync::Arc;

/// Whether the log lies in the state's file. A state may be longer than `LOG_AT` by itself, but has no header there.
pub(crate) fn is_one_disk(disks: &Disks) -> Result<bool, OpenError> {
    if length_of(&*disks.state)? <= LOG_AT {
        return Ok(false);
    }
    let Some((outside, _)) = read_header(&*disks.log, 0)? else {
        return Ok(true);
    };
    let inside = match read_header(&*disks.state, LOG_AT) {
        Ok(Some((inside, _))) => inside,
        Ok(None) | Err(OpenError::Corrupt(_)) => return Ok(false),
        Err(error) => return Err(error),
    };
    check_origin(&outside, inside.identity, inside.file_uuid)?;
    match outside.incarnation > inside.incarnation {
        true => Err(OpenError::Corrupt(
            "the state file is older than the log: it is from before the conversion".into(),
        )),
        false => Ok(true),
    }
}

/// Opens state and log on one disk without changing it: what is refused is left as it is, and the version before still opens it.
pub(crate) fn rehearse(
    disk: &Arc<dyn Disk>,
    identity: Identity,
    options: &Options,
) -> Result<Recovery, OpenError> {
    Recovery::find(&split(view(Arc::clone(disk))?)?, identity, options)
}

/// Moves the log out of the state's file, if it lies there.
pub(crate) fn convert(disks: &Disks, identity: Identity, options: &Options) -> Result<(), OpenError> {
    if !is_one_disk(disks)? {
        return Ok(());
    }
    let ring_bytes = rehearse(&disks.state, identity, options)?
        .next_sizes(options)
        .ring_bytes;
    if length_of(&*disks.log)? == 0 {
        check_space(&*disks.log, ring_bytes)?;
    }
    let inside = split(disks.state.clone())?;
    Recovery::find(&inside, identity, options)?.move_log(disks.log.clone(), options)?;
    let cut = || {
        disks.state.set_len(inside.state.bytes()?)?;
        disks.state.sync()
    };
    cut().map_err(|source| io_error("remove the log from the state file", source))
}
