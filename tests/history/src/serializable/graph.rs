//! Builds the graph of dependencies between transactions, and finds a short cycle in it.
//!
//! The first nodes are the transactions, by their index in the history. The others are junctions, which keep
//! the graph linear in size where each of many transactions precedes each of many others. A path from one
//! transaction through junctions to another is one dependency, and its first edge says which.

use std::collections::VecDeque;

use super::lists::List;
use super::{Dependency, Fate, Transaction};

/// The number of transactions of a cycle from which a shorter cycle is sought. Each search takes linear time.
const SEARCHES_MAX: usize = 16;

/// An edge to `node`. It has no dependency if it leaves a junction.
#[derive(Clone, Copy)]
struct Edge {
    node: usize,
    dependency: Option<Dependency>,
}

pub(super) struct Graph {
    transactions: usize,
    /// The edges that leave each node.
    edges: Vec<Vec<Edge>>,
}

impl Graph {
    pub(super) fn new(history: &[Transaction], lists: &[List], took_effect: &[bool]) -> Graph {
        let mut graph = Graph {
            transactions: history.len(),
            edges: vec![Vec::new(); history.len()],
        };
        for list in lists {
            graph.add_list(list, took_effect);
        }
        graph.add_real_time(history, took_effect);
        graph
    }

    fn add_junction(&mut self) -> usize {
        self.edges.push(Vec::new());
        self.edges.len() - 1
    }

    /// Adds an edge, unless it would make a transaction depend on itself.
    fn add(&mut self, from: usize, node: usize, dependency: Dependency) {
        if from != node {
            let dependency = (from < self.transactions).then_some(dependency);
            self.edges[from].push(Edge { node, dependency });
        }
    }

    fn add_list(&mut self, list: &List, took_effect: &[bool]) {
        let key = list.key;
        // The unobserved writers follow `end` in an unknown order. If one of them found the longest list, it
        // must be their first, and a junction would lead from it back to itself.
        let first_unobserved = (list.readers.iter())
            .find(|(reader, seen)| *seen == list.writers.len() && list.unobserved.contains(reader));
        let end = first_unobserved.map_or_else(|| self.add_junction(), |&(reader, _)| reader);
        for &writer in list.unobserved.iter().filter(|&&writer| took_effect[writer]) {
            self.add(end, writer, Dependency::ReadWrite { key });
        }
        let writer_at = |place: usize| list.writers.get(place).copied().unwrap_or(end);
        for (place, &writer) in list.writers.iter().enumerate() {
            self.add(writer, writer_at(place + 1), Dependency::WriteWrite { key });
        }
        for &(reader, seen) in &list.readers {
            if let Some(&writer) = list.writers[..seen].last() {
                self.add(writer, reader, Dependency::WriteRead { key });
            }
            self.add(reader, writer_at(seen), Dependency::ReadWrite { key });
        }
    }

    /// Adds a chain with one junction for each acknowledgement, in the order of time. A transaction follows
    /// the last junction before its beginning.
    fn add_real_time(&mut self, history: &[Transaction], took_effect: &[bool]) {
        let mut ends: Vec<(u64, usize)> = (history.iter().enumerate())
            .filter(|(_, one)| one.fate == Fate::Committed)
            .map(|(index, one)| (one.ended, index))
            .collect();
        ends.sort_unstable();
        let chain = self.edges.len();
        for &(ended, index) in &ends {
            assert!(history[index].began <= ended, "T{index} ends before it begins");
            let junction = self.add_junction();
            self.add(index, junction, Dependency::RealTime);
            if junction > chain {
                self.add(junction - 1, junction, Dependency::RealTime);
            }
        }
        for (index, one) in history.iter().enumerate() {
            let earlier = ends.partition_point(|&(ended, _)| ended < one.began);
            if took_effect[index] && earlier > 0 {
                self.add(chain + earlier - 1, index, Dependency::RealTime);
            }
        }
    }

    /// Returns a short cycle, as transactions with the reason why each precedes the next, if there is any.
    pub(super) fn short_cycle(&self) -> Option<Vec<(usize, Dependency)>> {
        let mut members = self.any_cycle()?;
        members.retain(|&node| node < self.transactions);
        let starts = members.iter().step_by(members.len().div_ceil(SEARCHES_MAX));
        starts
            .map(|&start| self.shortest_cycle_through(start))
            .min_by_key(Vec::len)
    }

    /// Returns the nodes of the first cycle that a depth-first search meets.
    fn any_cycle(&self) -> Option<Vec<usize>> {
        let mut untried: Vec<_> = self.edges.iter().map(|edges| edges.iter()).collect();
        let mut is_on_path = vec![false; self.edges.len()];
        let mut path = Vec::new();
        for root in 0..self.transactions {
            path.push(root);
            while let Some(&node) = path.last() {
                is_on_path[node] = true;
                match untried[node].next() {
                    Some(edge) if is_on_path[edge.node] => {
                        return Some(path.into_iter().skip_while(|&one| one != edge.node).collect());
                    }
                    Some(edge) => path.push(edge.node),
                    None => {
                        is_on_path[node] = false;
                        path.pop();
                    }
                }
            }
        }
        None
    }

    /// Returns the cycle with the fewest transactions through `start`, which must lie on a cycle. The search
    /// is breadth-first, and visits junctions at once because they add nothing to the length.
    fn shortest_cycle_through(&self, start: usize) -> Vec<(usize, Dependency)> {
        let mut reached_by: Vec<Option<Edge>> = vec![None; self.edges.len()];
        let mut queue = VecDeque::from([start]);
        while reached_by[start].is_none() {
            let node = queue.pop_front().expect("the start lies on a cycle");
            for edge in &self.edges[node] {
                if reached_by[edge.node].is_none() {
                    reached_by[edge.node] = Some(Edge { node, ..*edge });
                    if edge.node < self.transactions {
                        queue.push_back(edge.node);
                    } else {
                        queue.push_front(edge.node);
                    }
                }
            }
        }
        let mut cycle = Vec::new();
        let mut node = start;
        while let Some(back) = reached_by[node].take() {
            cycle.extend(back.dependency.map(|dependency| (back.node, dependency)));
            node = back.node;
        }
        cycle.reverse();
        cycle
    }
}
