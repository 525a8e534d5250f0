//! Defines the kinds of operations that the benchmark measures, and their weighted mixes.

use clap::ValueEnum;
use std::fmt;

/// One kind of operation. `--op` offers the first two, and the others belong to the workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Operation {
    /// Write a key.
    Put,
    /// Read a key, linearizably.
    Get,
    #[value(skip)]
    Read,
    #[value(skip)]
    Scan,
    #[value(skip)]
    Update,
    #[value(skip)]
    Insert,
    #[value(skip)]
    ReadModifyWrite,
}

impl Operation {
    /// Returns the name of the operation in reports.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Put => "put",
            Operation::Get => "get",
            Operation::Read => "read",
            Operation::Scan => "scan",
            Operation::Update => "update",
            Operation::Insert => "insert",
            Operation::ReadModifyWrite => "rmw",
        }
    }
}

/// The operations of a load, each with a relative weight above 0. It is never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mix(Vec<(Operation, u64)>);

impl Mix {
    /// Returns the mix with these weights, of which at least one must be above 0.
    pub fn of(weights: &[(Operation, u64)]) -> Mix {
        Mix(weights
            .iter()
            .copied()
            .filter(|(_, weight)| *weight > 0)
            .collect())
    }

    /// Returns the mix with `percent` reads of a workload, and updates for the rest. `percent` is at most 100.
    pub fn of_reads(percent: u64) -> Mix {
        Mix::of(&[(Operation::Read, percent), (Operation::Update, 100 - percent)])
    }

    /// Parses a mix such as `put=20,get=80`.
    pub fn parse(text: &str) -> Result<Mix, String> {
        const WEIGHT_MAX: u64 = 1_000_000;
        let mut put = 0;
        let mut get = 0;
        for part in text.split(',') {
            let (name, weight) = part.split_once('=').ok_or("write it like put=20,get=80")?;
            let weight: u64 = weight
                .parse()
                .map_err(|_| format!("`{weight}` is not a weight"))?;
            match name {
                _ if weight > WEIGHT_MAX => return Err(format!("weights are at most {WEIGHT_MAX}")),
                "put" => put = weight,
                "get" => get = weight,
                _ => return Err(format!("`{name}` is neither put nor get")),
            }
        }
        if put + get == 0 {
            Err("at least one weight must be greater than 0".to_string())
        } else {
            Ok(Mix::of(&[(Operation::Put, put), (Operation::Get, get)]))
        }
    }

    pub fn contains(&self, operation: Operation) -> bool {
        self.0.iter().any(|(one, _)| *one == operation)
    }

    /// Returns the operation that the number `random` selects.
    pub(crate) fn choose(&self, random: u64) -> Operation {
        let point = random % self.0.iter().map(|(_, weight)| weight).sum::<u64>();
        let mut passed = 0;
        let chosen = self.0.iter().find(|(_, weight)| {
            passed += weight;
            point < passed
        });
        chosen.expect("the point is below the total weight").0
    }
}

impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [(only, _)] = self.0[..] {
            return f.write_str(only.name());
        }
        let part = |(operation, weight): &(Operation, u64)| format!("{}={weight}", operation.name());
        f.write_str(&self.0.iter().map(part).collect::<Vec<_>>().join(","))
    }
}
