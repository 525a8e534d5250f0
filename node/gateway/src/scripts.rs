//! The scripts that a node knows, and those that it is running.
//!
//! Each node has its own cache (`cache.rs`), which it keeps in files (`files.rs`). SCRIPT LOAD and SCRIPT FLUSH reach
//! all live nodes, and a node that lacks a script asks the others before it replies with NOSCRIPT (`wire.rs`). This
//! needs no consensus, because the SHA-1 determines the script. At worst, a node keeps a script that was flushed.

mod cache;
mod files;
pub(crate) mod wire;

use crate::fairness::log_limit::LogLimit;
use crate::limits::{PEER_TIMEOUT, SCRIPT_KILL_AGE_MIN, SCRIPT_LOG_RATE_MAX};
use crate::peer_call::{call_all, for_tenant};
use crate::protocol::refusal::OVERLOADED;
use bytes::Bytes;
use cache::Cache;
use files::Files;
use flotilla_kv::database::TenantId;
use flotilla_router::Router;
use flotilla_router::programs::{Job, ScriptBudget, TimeReplies};
use flotilla_router::service::{Respond, Service};
use flotilla_script::{Budget, CompileError, Engine, KillSwitch, Script};
use parking_lot::Mutex;
use std::cell::RefCell;
use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::{Duration, Instant};
use wire::Request;

thread_local! {
    static ENGINE: RefCell<Engine> = RefCell::new(Engine::new());
}

/// The client ID of the work that other nodes request. No connection has it.
const PEERS: u64 = u64::MAX;

/// The script cache of one tenant on one node. Methods that may block must run on a program's thread.
pub(crate) struct Scripts {
    tenant: TenantId,
    service: Arc<dyn Service>,
    router: Arc<Router>,
    cache: Mutex<Cache>,
    /// This lock is held while the cache changes, so that the files follow in the same order.
    files: Mutex<Files>,
    /// The start of the script that each thread is running, and the way to stop it.
    running: Mutex<HashMap<ThreadId, (Instant, KillSwitch)>>,
    log_limit: LogLimit,
    pub(crate) time_replies: TimeReplies,
}

/// Returns `budget` in the form in which Lua reserves memory from it.
pub(crate) fn lua_budget(budget: Rc<ScriptBudget>) -> Rc<dyn Budget> {
    Rc::new(LuaBudget(budget))
}

/// Calls `run` with this thread's engine, for code that SCRIPT KILL need not stop.
pub(crate) fn with_thread_engine<T>(run: impl FnOnce(&mut Engine) -> T) -> T {
    ENGINE.with_borrow_mut(run)
}

struct LuaBudget(Rc<ScriptBudget>);

impl Budget for LuaBudget {
    fn reserve(&self, bytes: usize) -> bool {
        self.0.reserve(bytes)
    }
}

/// Returns `sha` as the cache stores it, or `None` if it cannot be a SHA-1.
fn normal_sha(sha: &[u8]) -> Option<String> {
    let sha = str::from_utf8(sha).ok().filter(|sha| sha.len() == 40)?;
    Some(sha.to_ascii_lowercase())
}

impl Scripts {
    /// Returns the cache with the scripts that are stored in `directory`. Without one, nothing is stored.
    pub(crate) fn open(
        tenant: TenantId,
        service: Arc<dyn Service>,
        router: Arc<Router>,
        directory: Option<PathBuf>,
    ) -> Scripts {
        let files = Files::new(directory);
        let mut cache = Cache::default();
        for script in files.read_all() {
            cache
                .insert(Arc::new(script), true)
                .iter()
                .for_each(|sha| files.remove(sha));
        }
        Scripts {
            tenant,
            service,
            router,
            cache: Mutex::new(cache),
            files: Mutex::new(files),
            running: Mutex::default(),
            log_limit: LogLimit::new(SCRIPT_LOG_RATE_MAX, Duration::from_secs(1)),
            time_replies: TimeReplies::default(),
        }
    }

    /// Returns the number of cached scripts.
    pub(crate) fn len(&self) -> usize {
        self.cache.lock().len()
    }

    /// Returns the script with this SHA-1 if this node has it.
    pub(crate) fn cached(&self, sha: &[u8]) -> Option<Arc<Script>> {
        let sha = normal_sha(sha)?;
        self.cache.lock().get(&sha)
    }

    /// Returns the script with this `source` if this node has compiled it.
    pub(crate) fn known(&self, source: &[u8]) -> Option<Arc<Script>> {
        let sha = Script::sha_of(source);
        self.cache.lock().peek(&sha)
    }

    /// Returns the script with this SHA-1 if any live node has it. It may block, but not beyond `deadline`. From then
    /// on, only this node's cache is searched.
    pub(crate) fn find(&self, sha: &[u8], deadline: Option<Instant>) -> Option<Arc<Script>> {
        self.cached(sha).or_else(|| {
            let sha = normal_sha(sha)?;
            let left = deadline.map_or(Some(PEER_TIMEOUT), |at| at.checked_duration_since(Instant::now()))?;
            let responses = self.ask_peers(&Request::Find(sha.clone().into()), left.min(PEER_TIMEOUT));
            let mut found = responses.filter_map(|source| Script::new(&source).ok());
            let script = Arc::new(found.find(|script| script.sha() == sha)?);
            self.keep(&script, true);
            Some(script)
        })
    }

    /// Compiles `source` for the connection `client`, and adds it to this node's cache. Returns the text of
    /// any error. It may block.
    pub(crate) fn compile(&self, source: &[u8], client: u64) -> Result<Arc<Script>, Vec<u8>> {
        let script = Arc::new(Script::new(source)?);
        if !self.cache.lock().contains(script.sha()) {
            let budget = Some(lua_budget(self.router.programs.script_budget(client)));
            match ENGINE.with_borrow_mut(|engine| engine.compile(&script, budget)) {
                Ok(()) => self.keep(&script, false),
                Err(CompileError::Invalid(text)) => return Err(text),
                Err(CompileError::Overloaded) => return Err(OVERLOADED.into()),
            }
        }
        Ok(script)
    }

    /// Compiles `source` for the connection `client`, and adds it to the caches of all live nodes. It blocks.
    pub(crate) fn load(&self, source: Bytes, client: u64) -> Result<Arc<Script>, Vec<u8>> {
        let script = self.compile(&source, client)?;
        self.keep(&script, true);
        self.ask_peers(&Request::Load(source), PEER_TIMEOUT)
            .for_each(drop);
        Ok(script)
    }

    /// Empties the caches of all live nodes. It blocks.
    pub(crate) fn flush(&self) {
        self.clear();
        self.ask_peers(&Request::Flush, PEER_TIMEOUT).for_each(drop);
    }

    fn keep(&self, script: &Arc<Script>, is_wanted: bool) {
        let files = self.files.lock();
        let mut cache = self.cache.lock();
        let is_new = !cache.contains(script.sha());
        let evicted = cache.insert(script.clone(), is_wanted);
        drop(cache);
        if is_new {
            files.write(script);
        }
        evicted.iter().for_each(|sha| files.remove(sha));
    }

    fn clear(&self) {
        let files = self.files.lock();
        let removed = std::mem::take(&mut *self.cache.lock());
        removed.shas().for_each(|sha| files.remove(sha));
    }

    /// Sends `request` to all other nodes, and yields the responses that arrive within `timeout`.
    fn ask_peers(&self, request: &Request, timeout: Duration) -> impl Iterator<Item = Bytes> + use<> {
        let service = &*self.service;
        let call = for_tenant(self.tenant, request.encode());
        call_all(service, service.peers(), &call, timeout).map(|(_, response)| response)
    }

    /// Handles the request of another node. It does not block.
    pub(crate) fn serve(self: &Arc<Self>, request: Request, respond: Respond) {
        let source = match request {
            Request::Find(sha) => {
                let script = str::from_utf8(&sha)
                    .ok()
                    .and_then(|sha| self.cache.lock().get(sha));
                return respond(script.map(|script| Bytes::copy_from_slice(script.source())));
            }
            Request::Load(source) => Some(source),
            Request::Flush => None,
        };
        let scripts = self.clone();
        self.router.run(Job::chore(PEERS, PEER_TIMEOUT, move |result| {
            match source.map(|source| Script::new(&source)) {
                _ if result.is_err() => return respond(None),
                Some(Ok(script)) => scripts.keep(&Arc::new(script), true),
                Some(Err(_)) => {}
                None => scripts.clear(),
            }
            respond(Some(Bytes::new()));
        }));
    }

    /// Calls `run` with this thread's engine. Meanwhile, `kill` can stop the script that it runs.
    pub(crate) fn with_engine<T>(&self, run: impl FnOnce(&mut Engine) -> T) -> T {
        ENGINE.with_borrow_mut(|engine| {
            engine.set_owner(self.tenant.0);
            let id = thread::current().id();
            self.running
                .lock()
                .insert(id, (Instant::now(), engine.kill_switch()));
            let result = run(engine);
            self.running.lock().remove(&id);
            result
        })
    }

    /// Counts a message of `redis.log`. Returns `false` if it must be dropped, so that a loop cannot fill the disk.
    pub(crate) fn may_log(&self) -> bool {
        self.log_limit.admits()
    }

    /// Stops this node's scripts that have run for `SCRIPT_KILL_AGE_MIN`. Returns `false` if there are none.
    pub(crate) fn kill(&self) -> bool {
        let running = self.running.lock();
        let slow = running
            .values()
            .filter(|(start, _)| start.elapsed() >= SCRIPT_KILL_AGE_MIN);
        slow.map(|(_, switch)| switch.kill()).count() > 0
    }
}
