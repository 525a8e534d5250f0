//! Streams the records of one part.

use super::summary::Summary;
use crate::encryption::Identity;
use crate::error::Result;
use crate::format::block::BlockDecoder;
use crate::format::record::decode_header;
use crate::format::{BackupId, DecodeError, Part, Record};
use crate::repository::Repository;
use crate::task::Task;
use bytes::Bytes;
use tokio::sync::mpsc;

/// A reader of one part. It fetches, decrypts and decompresses in the background.
///
/// It returns a record only after the checksum of the record's block has matched. It needs about 8 MiB of memory
/// for a part of any size, and more only for values that are larger than a block. A record shares the memory of
/// its block, so a caller that keeps few records for long should copy them.
#[derive(Debug)]
pub struct PartReader {
    part: Part,
    /// The file's full name, for messages.
    location: String,
    /// The checked blocks without the header. `None` marks the end of an intact file.
    blocks: mpsc::Receiver<Result<Option<Bytes>>>,
    block: Bytes,
    summary: Summary,
    /// The result of all further calls, once the part has ended or failed.
    outcome: Option<Result<()>>,
    _task: Task<()>,
}

impl PartReader {
    /// Starts to read a part of `backup`. The identity is needed only if the part is encrypted.
    pub fn open(
        repository: &Repository,
        backup: &BackupId,
        part: &Part,
        identity: Option<&Identity>,
    ) -> PartReader {
        let (sender, blocks) = mpsc::channel(1);
        let source = Source {
            repository: repository.clone(),
            backup: backup.clone(),
            part: part.clone(),
            identity: identity.cloned(),
            blocks: sender,
        };
        PartReader {
            part: part.clone(),
            location: repository.locate(&backup.path(&part.file.name)),
            blocks,
            block: Bytes::new(),
            summary: Summary::default(),
            outcome: None,
            _task: Task::spawn(source.run()),
        }
    }

    /// Returns the next record, or `None` after the last one if the whole part is intact. It is cancel safe.
    ///
    /// # Errors
    ///
    /// Fails with `Damaged` if the file is missing or differs from its description, with `NewerFormat` at a
    /// record of an unknown kind, and with `Configuration` if the identity is missing or does not fit. Each
    /// error names the file.
    pub async fn next(&mut self) -> Result<Option<Record>> {
        if self.outcome.is_none() {
            match self.read().await {
                Ok(Some(record)) => return Ok(Some(record)),
                ended => self.outcome = Some(ended.map(drop)),
            }
        }
        self.outcome.clone().unwrap_or(Ok(())).map(|()| None)
    }

    async fn read(&mut self) -> Result<Option<Record>> {
        while self.block.is_empty() {
            match self
                .blocks
                .recv()
                .await
                .expect("the source sends its outcome before it ends")?
            {
                Some(block) => self.block = block,
                None if self.summary.to_part(self.part.file.clone()) == self.part => return Ok(None),
                None => {
                    return Err(
                        DecodeError::damaged("its records do not match the index").in_file(&self.location)
                    );
                }
            }
        }
        self.decode()
            .map(Some)
            .map_err(|error| error.in_file(&self.location))
    }

    fn decode(&mut self) -> Result<Record, DecodeError> {
        let record = Record::decode(&mut self.block)?;
        let bounds = self.part.first.sort_key()..=self.part.last.sort_key();
        if !self.summary.precedes(&record) || !bounds.contains(&record.sort_key()) {
            return Err(DecodeError::damaged("a record is out of order"));
        }
        self.summary.add(&record);
        Ok(record)
    }
}

/// The background half of a [`PartReader`].
struct Source {
    repository: Repository,
    backup: BackupId,
    part: Part,
    identity: Option<Identity>,
    blocks: mpsc::Sender<Result<Option<Bytes>>>,
}

impl Source {
    async fn run(self) {
        let (sender, chunks) = mpsc::channel(1);
        let fetch = self
            .repository
            .read_file(&self.backup, &self.part.file, self.identity.as_ref(), sender);
        let path = self.backup.path(&self.part.file.name);
        let named = |error: DecodeError| error.in_file(&self.repository.locate(&path));
        let decompress = async { self.decompress(chunks, &path).await.map_err(named) };
        // A failed fetch also truncates the last block, so that check comes only after the fetch has succeeded.
        let outcome =
            tokio::try_join!(fetch, decompress).and_then(|((), decoder)| decoder.finish().map_err(named));
        // The send fails only if the reader was dropped.
        let _ = self.blocks.send(outcome.map(|()| None)).await;
    }

    /// Sends the blocks in `chunks` to the reader, and returns the decoder when the chunks have ended.
    async fn decompress(
        &self,
        mut chunks: mpsc::Receiver<Bytes>,
        path: &str,
    ) -> Result<BlockDecoder, DecodeError> {
        let mut decoder = BlockDecoder::new();
        let mut is_first = true;
        while let Some(mut chunk) = chunks.recv().await {
            while !chunk.is_empty() {
                let block;
                (block, decoder, chunk) =
                    Task::blocking(move || (decoder.decode(&mut chunk), decoder, chunk))
                        .join()
                        .await;
                let Some(mut block) = block? else { break };
                if is_first && decode_header(&mut block)? != path {
                    return Err(DecodeError::damaged("it has the content of another part"));
                }
                is_first = false;
                let _ = self.blocks.send(Ok(Some(block))).await;
            }
        }
        Ok(decoder)
    }
}
