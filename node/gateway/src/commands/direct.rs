//! Lets a command read its keys on the connection's thread, without a request.

use super::call::Call;
use super::direct_replies::DirectReplies;
use crate::protocol::reply::Reply;
use crate::protocol::shape::{Shape, write_outcome};
use bytes::Bytes;
use flotilla_kv::answer::nil;
use flotilla_kv::record::Record;
use flotilla_kv::{Query, Slice};
use multiraft::Outcome;
use smallvec::SmallVec;
use std::cell::RefMut;

impl Call<'_> {
    fn direct_replies(&self) -> Option<RefMut<'_, DirectReplies>> {
        Some(self.direct?.borrow_mut()).filter(|replies| replies.is_open)
    }

    /// Evaluates `query` on this thread, and keeps the reply into which `shape` converts its answer. Returns `None` if the
    /// query needs a request.
    pub(super) fn read_directly(&self, query: &Query<'_>, shape: &Shape) -> Option<()> {
        let replies = &mut *self.direct_replies()?;
        self.check_level(query.info().level).ok()?;
        let answer = self.node.service.try_read(query, &mut replies.reads)?;
        replies.answer_bytes = answer.len();
        if self.spec.name == "get" {
            replies.lookups[usize::from(answer != nil())] += 1;
        }
        let mut reply = Reply::new(&mut replies.bytes, self.session.protocol);
        write_outcome(&mut reply, self.spec, shape, Outcome::Answered(answer));
        Some(())
    }

    /// Reads all keys of the command on this thread, and keeps the reply. That holds their strings if `values` is set, and
    /// otherwise the number of keys that exist. Returns `None` if the command needs requests.
    pub(super) fn read_many_directly(&self, values: bool) -> Option<()> {
        let replies = &mut *self.direct_replies()?;
        let keys: SmallVec<Slice<'_>, 16> = self.keys().map(Slice).collect();
        let answers = self.node.service.try_gets(&keys, &mut replies.reads)?;
        replies.answer_bytes = answers.iter().map(Bytes::len).sum();
        let hits = answers.iter().filter(|answer| **answer != nil()).count();
        let mut reply = Reply::new(&mut replies.bytes, self.session.protocol);
        if !values {
            reply.integer(hits as i64);
            return Some(());
        }
        replies.lookups[0] += (answers.len() - hits) as u64;
        replies.lookups[1] += hits as u64;
        reply.array(answers.len());
        for answer in answers {
            // The answer for a collection is a failure.
            match Record::decode(answer) {
                Some(record) => reply.bulk(&record.value),
                None => reply.null(),
            }
        }
        Some(())
    }
}
