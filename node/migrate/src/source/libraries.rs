//! Reads the libraries of functions of a source as the one key that holds them in a cluster.

use super::keys::{DumpedValue, KeyReader};
use super::reply::Reply;
use bytes::Bytes;
use flotilla_backup::Result;
use flotilla_rdb::{Writer, functions};

impl KeyReader {
    /// Returns the index of the last shard that has libraries. As for any key that several snapshots have, an import
    /// keeps those of the last one.
    pub(crate) fn shard_with_libraries(&mut self) -> Result<Option<usize>> {
        for at in (0..self.links.len()).rev() {
            let connection = &mut self.links[at].connection;
            let Some(count) = connection.info("memory")?.number("number_of_libraries") else {
                continue;
            };
            // A node of Flotilla counts only its own copy of the libraries, which may be outdated.
            let has_libraries = if connection.info("server")?.text("flotilla_version").is_empty() {
                count > 0
            } else {
                !self.libraries_of(at)?.is_empty()
            };
            if has_libraries {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }

    /// Returns the source code of each library.
    pub(super) fn libraries(&mut self) -> Result<Vec<Bytes>> {
        let shard = self.shard_with_libraries()?;
        shard.map_or(Ok(Vec::new()), |at| self.libraries_of(at))
    }

    /// Returns the source code of each library of the shard with the index `at`.
    fn libraries_of(&mut self, at: usize) -> Result<Vec<Bytes>> {
        let connection = &mut self.links[at].connection;
        let sources = match connection.require(&[b"FUNCTION", b"DUMP"])? {
            Reply::Text(payload) => functions::read_payload(&payload).ok(),
            _ => None,
        };
        sources.ok_or_else(|| connection.unexpected())
    }

    /// Returns the libraries as the payload of their hash, or `None` if there are none.
    pub(super) fn dump_libraries(&mut self) -> Result<Option<DumpedValue>> {
        let sources = self.libraries()?;
        if sources.is_empty() {
            return Ok(None);
        }
        let mut writer = Writer::of_payload();
        writer.begin(&functions::key(), sources.len() as u64, false);
        sources
            .into_iter()
            .for_each(|source| writer.add(functions::field_of(source)));
        Ok(Some(DumpedValue {
            payload: writer.finish().into(),
            deadline: None,
        }))
    }
}
