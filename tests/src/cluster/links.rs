//! The network between the nodes of a test cluster, with one proxy for each ordered pair of nodes. The first
//! node dials the second through that proxy. Whichever node dialed, their traffic passes through one of the
//! pair's two proxies.

use crate::proxy::{Direction, Faults, Proxy, Tally};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// All links of a cluster. Nodes are identified by their index, from 0.
#[derive(Debug)]
pub struct Links {
    /// The proxies, by dialing node and listening node.
    proxies: BTreeMap<(usize, usize), Proxy>,
}

impl Links {
    /// Starts proxies between nodes that will listen on `ports`.
    pub(crate) fn between(ports: &[u16], seed: u64) -> Links {
        let mut proxies = BTreeMap::new();
        for dialer in 0..ports.len() {
            for listener in (0..ports.len()).filter(|listener| *listener != dialer) {
                let seed = seed.wrapping_add((dialer * ports.len() + listener) as u64);
                let proxy = Proxy::start(super::loopback(ports[listener]), seed);
                proxies.insert((dialer, listener), proxy);
            }
        }
        Links { proxies }
    }

    /// Returns the address at which `from` reaches `to`, or `None` if they are the same node.
    pub(crate) fn address(&self, from: usize, to: usize) -> Option<SocketAddr> {
        self.proxies.get(&(from, to)).map(Proxy::address)
    }

    /// Applies `faults` to everything that `from` sends to `to` from now on.
    pub fn set(&self, from: usize, to: usize, faults: &Faults) {
        self.proxies[&(from, to)].set(Direction::Up, faults.clone());
        self.proxies[&(to, from)].set(Direction::Down, faults.clone());
    }

    /// Applies `faults` to all links in both directions.
    pub fn set_all(&self, faults: &Faults) {
        self.proxies
            .values()
            .for_each(|proxy| proxy.set_both(faults.clone()));
    }

    /// Returns the sum of a counter over everything that `from` has sent to `to`.
    pub fn count(&self, from: usize, to: usize, figure: impl Fn(&Tally) -> u64) -> u64 {
        figure(&self.proxies[&(from, to)].counts().up) + figure(&self.proxies[&(to, from)].counts().down)
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.proxies.values().for_each(Proxy::heal);
    }

    /// Returns the total number of packets that were lost, cut or delayed.
    pub fn affected_packets(&self) -> u64 {
        let harmed = |proxy: &Proxy| {
            let counts = proxy.counts();
            let of = |direction| {
                let tally = counts.of(direction);
                tally.lost + tally.cut + tally.delayed + tally.duplicated + tally.reordered
            };
            Direction::BOTH.map(of).iter().sum::<u64>()
        };
        self.proxies.values().map(harmed).sum()
    }
}
