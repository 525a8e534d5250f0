//! Runs the four job queues with their own Sentinel settings through the failures of a cluster.

use super::{Queue, SCRIPTS, numbers, query};
use crate::failover::{chosen_port, cut, settled_choice};
use flotilla_tests::cluster::{Cluster, Node, ask, wait_until};
use std::fs;
use std::time::{Duration, Instant};

#[test]
fn queues_fail_over_without_losing_a_job() {
    let (mut cluster, links) = Cluster::start_behind_links(3, 4, |_| {}, 1);
    let own = settled_choice(&cluster);
    let (others, mut queues) = ([(own + 1) % 3, (own + 2) % 3], Queues::start(&cluster, own));
    let restart = |cluster: &mut Cluster| {
        cluster
            .nodes
            .iter_mut()
            .filter(|node| !node.is_running())
            .for_each(Node::spawn);
        cluster.wait_ready();
        settled_choice(cluster);
    };
    queues.wait_for_jobs("the start");
    cluster.nodes[others[0]].kill();
    queues.wait_for_jobs("another node is killed");
    restart(&mut cluster);

    queues.between_jobs(|| cluster.nodes[own].kill());
    queues.wait_for_jobs("their node is killed");
    restart(&mut cluster);
    // Their node goes first, so that they have all returned to it at the end.
    for node in [own, others[0], others[1]] {
        queues.between_jobs(|| assert!(cluster.nodes[node].stop().success()));
        queues.wait_for_jobs("a node restarts");
        restart(&mut cluster);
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
        chosen_port(&cluster.nodes[own], "mymaster") != Some(cluster.nodes[own].resp_port)
    });
    queues.wait_for_jobs("their node is drained");
    order("undrain");
    settled_choice(&cluster);

    queues.between_jobs(|| cut(&links, own, others));
    queues.wait_for_jobs("their node is cut off");
    links.heal();
    settled_choice(&cluster);

    queues.between_jobs(|| others.into_iter().for_each(|node| cluster.nodes[node].kill()));
    let since = Instant::now();
    wait_until("the majority has been down for 15 s", || {
        assert!(!query(&cluster.nodes[own], &["SET", "a", "1"]));
        since.elapsed() > Duration::from_secs(15)
    });
    restart(&mut cluster);
    queues.wait_for_jobs("the majority is back");
    queues.all.iter_mut().for_each(Queue::kill_producer);
    queues.all.iter().for_each(Queue::wait_for_acknowledged_jobs);
}

struct Queues {
    all: Vec<Queue>,
    ports: String,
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
        }
    }

    /// Begins a fault while no job is on its way to a worker. With any server, only BullMQ recovers such a
    /// job at once.
    fn between_jobs(&self, fault: impl FnOnce()) {
        let fragile = || {
            self.all
                .iter()
                .filter(|queue| !queue.script.starts_with("bullmq"))
        };
        for (queue, file) in fragile().flat_map(|queue| [(queue, "held"), (queue, "hold")]) {
            fs::write(queue.log.with_extension(file), "").expect("a file");
        }
        for queue in fragile() {
            wait_until("the producer pauses", || {
                !numbers(&queue.log.with_extension("held")).is_empty()
            });
            queue.wait_for_acknowledged_jobs();
        }
        fault();
        fragile().for_each(|queue| fs::remove_file(queue.log.with_extension("hold")).expect("a file"));
    }

    /// Waits until each queue has done two jobs that were enqueued after this call, and prints how long that
    /// took.
    fn wait_for_jobs(&mut self, event: &str) {
        let (started, mut pauses) = (Instant::now(), vec![None; self.all.len()]);
        let before: Vec<_> = self
            .all
            .iter()
            .map(|queue| numbers(&queue.acknowledged).pop())
            .collect();
        wait_until(&format!("all queues work after this event: {event}"), || {
            for (at, queue) in self.all.iter_mut().enumerate() {
                restart_rq(queue, &self.ports);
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
/// not waiting for a job. An error reply must never be the cause.
fn restart_rq(queue: &mut Queue, ports: &str) {
    if queue.script.starts_with("rq") && queue.workers[0].try_wait().expect("a child process").is_some() {
        let log = fs::read_to_string(&queue.log).expect("a log");
        assert!(
            !log.contains("ResponseError") && !log.contains("ClusterDown"),
            "RQ has got an error reply"
        );
        println!(
            "the worker of RQ is restarted after: {}",
            log.lines().last().unwrap_or_default()
        );
        queue.workers[0] = queue.spawn(&["work", ports]);
    }
}
