//! SIGINT and SIGTERM: the first asks for a clean stop, the second ends the process at once. SIGHUP asks to read the
//! certificates again. The node itself may ask for a stop, too.

use crate::exit::{Code, Failure};
use crate::telemetry::log;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// What a signal asks for, or the node.
#[derive(Debug)]
pub(crate) enum ProcessEvent {
    /// A clean stop.
    Stop,
    /// A clean stop, because of this.
    GiveUp(Failure),
    /// Reading the certificates again.
    Reload,
}

/// Tells what signals ask for.
pub(crate) struct Signals {
    wishes: Receiver<ProcessEvent>,
    tell: Sender<ProcessEvent>,
}

impl Signals {
    /// Listens for stops from now on, on a thread of its own. SIGHUP ends the process, as a closed terminal should.
    pub(crate) fn listen() -> Result<Signals, Failure> {
        Signals::start(false)
    }

    /// The same, and SIGHUP asks for a reload.
    pub(crate) fn listen_for_reloads_too() -> Result<Signals, Failure> {
        Signals::start(true)
    }

    fn start(reloads: bool) -> Result<Signals, Failure> {
        let failed =
            |error: io::Error| Failure::new(Code::Failed, format!("cannot listen to signals: {error}"));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()
            .map_err(failed)?;
        let entered = runtime.enter();
        let incoming = Incoming::new(reloads).map_err(failed)?;
        drop(entered);
        let (tell, wishes) = channel();
        let signals = Signals {
            wishes,
            tell: tell.clone(),
        };
        std::thread::Builder::new()
            .name("signals".to_owned())
            .spawn(move || runtime.block_on(relay(incoming, tell)))
            .map_err(failed)?;
        Ok(signals)
    }

    /// For whoever has a wish that is no signal.
    pub(crate) fn teller(&self) -> Sender<ProcessEvent> {
        self.tell.clone()
    }

    /// Waits for the next signal.
    pub(crate) fn next(&self) -> ProcessEvent {
        self.wishes.recv().expect("a sender is beside the receiver")
    }

    /// Waits for a signal that asks for a stop, but not longer than this; true when it came. One that asks for a reload is
    /// heard and has no effect.
    pub(crate) fn stop_within(&self, patience: Duration) -> bool {
        !matches!(
            self.wishes.recv_timeout(patience),
            Ok(ProcessEvent::Reload) | Err(RecvTimeoutError::Timeout)
        )
    }

    /// Waits for a signal, but not longer than this; true when it came.
    pub(crate) fn wait_for(&self, patience: Duration) -> bool {
        self.wishes.recv_timeout(patience).is_ok()
    }
}

struct Incoming {
    interrupt: Signal,
    terminate: Signal,
    hangup: Option<Signal>,
}

impl Incoming {
    fn new(reloads: bool) -> io::Result<Incoming> {
        let hangup = reloads.then(|| signal(SignalKind::hangup())).transpose()?;
        Ok(Incoming {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup,
        })
    }

    async fn next(&mut self) -> ProcessEvent {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => ProcessEvent::Stop,
            _ = self.terminate.recv() => ProcessEvent::Stop,
            _ = hangup => ProcessEvent::Reload,
        }
    }
}

async fn relay(mut incoming: Incoming, tell: Sender<ProcessEvent>) {
    let mut stopping = false;
    loop {
        let event = incoming.next().await;
        if matches!(event, ProcessEvent::Stop) && std::mem::replace(&mut stopping, true) {
            log::say("flotilla: stopped at once; nothing that was acknowledged is lost");
            std::process::exit(i32::from(Code::Interrupted as u8));
        }
        // Nobody may be waiting any more.
        let _ = tell.send(event);
    }
}
