//! Runs the four job queues with their own Sentinel settings through the failures of a cluster.
//!
//! Producers and workers keep running during each failure. With any server, all libraries but BullMQ can lose or delay
//! a job that is on its way to a worker when the connection breaks. Every other acknowledged job must be done.

use super::{Queue, SCRIPTS, numbers, query};
use crate::failover::{chosen_port, cut, settled_choice};
use flotilla_tests::cluster::{Cluster, Node, ask, wait_until};
use std::fs;
use std::time::{Duration, Instant};

#[test]
fn queues_fail_over_and_lose_only_jobs_on_their_way_to_a_worker() {
    let (mut cluster, links) = Cluster::start_behind_links(3, 4, |_| {}, 1);
    let mut own = settled_choice(&cluster);
    let mut queues = Queues::start(&cluster, own);
    // Starts the stopped nodes, and returns the index of the queues' node.
    let restart = |cluster: &mut Cluster| {
        cluster
            .nodes
            .iter_mut()
            .filter(|node| !node.is_running())
            .for_each(Node::spawn);
        cluster.wait_ready();
        settled_choice(cluster)
    };
    queues.wait_for_jobs("the start");
    cluster.nodes[(own + 1) % 3].kill();
    queues.wait_for_jobs("another node is killed");
    restart(&mut cluster);

    cluster.nodes[own].kill();
    queues.wait_for_reconnection("their node is killed");
    restart(&mut cluster);
    for node in 0..3 {
        cluster.nodes[node].stop();
        queues.wait_for_reconnection("a node restarts");
        own = restart(&mut cluster);
    }

    let order = |verb| {
        assert!(
            ask(
                cluster.dir.path(),
                &cluster.nodes[own],
                &["node", verb, &(own + 1).to_string()]
            )
            .status
            .success()
        )
    };
    order("drain");
    wait_until("another node is chosen", || {
        let port = chosen_port(&cluster.nodes[own], "mymaster");
        port.is_some_and(|port| port != cluster.nodes[own].resp_port)
    });
    queues.wait_for_jobs("their node is drained");
    order("undrain");
    settled_choice(&cluster);

    // The libraries stay connected to the node that was drained, because it still serves.
    let others = [(own + 1) % 3, (own + 2) % 3];
    cut(&links, own, others);
    queues.may_get_errors = true;
    queues.wait_for_reconnection("their node is cut off");
    links.heal();

    own = settled_choice(&cluster);
    for step in [1, 2] {
        cluster.nodes[(own + step) % 3].kill();
    }
    let since = Instant::now();
    wait_until("the majority has been down for 15 s", || {
        assert!(!query(&cluster.nodes[own], &["SET", "a", "1"]));
        since.elapsed() > Duration::from_secs(15)
    });
    restart(&mut cluster);
    queues.wait_for_reconnection("the majority is back");
    queues.all.iter_mut().for_each(Queue::kill_producer);
    queues.all.iter().for_each(Queue::wait_for_acknowledged_jobs);
}

struct Queues {
    all: Vec<Queue>,
    ports: String,
    /// Whether a node has lacked a majority, and so may have replied with an error to a command in flight.
    may_get_errors: bool,
}

impl Queues {
    /// Starts a worker and a producer of each library. The node `first` is their first Sentinel, which is the
    /// worst case.
    fn start(cluster: &Cluster, first: usize) -> Queues {
        let ports = [0, 1, 2]
            .map(|step| cluster.nodes[(first + step) % 3].resp_port.to_string())
            .join(",");
        let start = |script| {
            let mut queue = Queue::new(script, cluster, &["--faults"]);
            queue.workers.push(queue.spawn(&["work", &ports]));
            queue.producer = Some(queue.spawn(&["produce", &ports]));
            queue
        };
        Queues {
            all: SCRIPTS
                .into_iter()
                .chain(["sidekiq_jobs.rb"])
                .map(start)
                .collect(),
            ports,
            may_get_errors: false,
        }
    }

    /// Waits for new jobs after an event that may have broken the workers' connections, and excuses the jobs that were
    /// on their way. Fails if more jobs are missing than a worker can have been receiving.
    fn wait_for_reconnection(&mut self, event: &str) {
        self.wait_for_jobs(event);
        for queue in &mut self.all {
            let in_flight_max = match queue.script {
                "bullmq_jobs.cjs" => continue,
                "sidekiq_jobs.rb" => 2, // Its worker has two threads.
                _ => 1,
            };
            // These libraries deliver their jobs in order.
            let latest = numbers(&queue.done).pop().expect("the queue has done jobs");
            let missing = || {
                let mut missing = queue.missing_jobs();
                missing.retain(|job| *job < latest);
                missing
            };
            let what = format!(
                "{} has done all but {in_flight_max} of {:?}",
                queue.script,
                missing()
            );
            wait_until(&what, || missing().len() <= in_flight_max);
            let lost = missing();
            if !lost.is_empty() {
                println!("{event}: {} has not done the jobs {lost:?}", queue.script);
            }
            queue.excused.extend(lost);
        }
    }

    /// Waits until each queue has done two jobs that were enqueued after this call, and prints how long that
    /// took.
    fn wait_for_jobs(&mut self, event: &str) {
        let started = Instant::now();
        let mut pauses = vec![None; self.all.len()];
        let before: Vec<_> = self
            .all
            .iter()
            .map(|queue| numbers(&queue.acknowledged).pop())
            .collect();
        wait_until(&format!("all queues work after this event: {event}"), || {
            for (at, queue) in self.all.iter_mut().enumerate() {
                restart_rq(queue, &self.ports, self.may_get_errors);
                assert!(!queue.has_produced(), "the producer of {} exited", queue.script);
                if numbers(&queue.done)
                    .into_iter()
                    .filter(|job| Some(*job) > before[at])
                    .count()
                    >= 2
                {
                    pauses[at].get_or_insert((queue.script, started.elapsed()));
                }
            }
            pauses.iter().all(Option::is_some)
        });
        println!(
            "{event}: {:.1?}",
            pauses.into_iter().flatten().collect::<Vec<_>>()
        );
    }
}

/// Restarts a worker of RQ that has exited. It does so with Redis too, if it loses its connection while it is
/// not waiting for a job. An error reply must not be the cause unless `may_get_errors` is set.
fn restart_rq(queue: &mut Queue, ports: &str, may_get_errors: bool) {
    if queue.script.starts_with("rq") && queue.workers[0].try_wait().expect("a child process").is_some() {
        let log = fs::read_to_string(&queue.log).expect("a log");
        assert!(
            may_get_errors || !(log.contains("ResponseError") || log.contains("ClusterDown")),
            "RQ has got an error reply"
        );
        println!(
            "the worker of RQ is restarted after: {}",
            log.lines().last().unwrap_or_default()
        );
        queue.workers[0] = queue.spawn(&["work", ports]);
    }
}
