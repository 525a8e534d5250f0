//! Opens the benchmark's native or Redis connections.

use super::BenchArguments;
use crate::profile::{DEV_DIRECTORY, Profile};
use flotilla_bench::plan::Api;
use flotilla_bench::resp::{Options, RespClient};
use flotilla_bench::target::Target;
use flotilla_client::Pool;
use flotilla_config::exit::{Code, Failure};
use std::path::Path;

/// Opens all connections, assigning them to the endpoints in turn.
pub(super) async fn connect(arguments: &BenchArguments) -> Result<Target, Failure> {
    match arguments.api {
        Api::Native => Ok(Target::Native(native(arguments).await?)),
        Api::Resp => Ok(Target::Resp(resp(arguments).await?, arguments.connection.timeout)),
    }
}

async fn native(arguments: &BenchArguments) -> Result<Pool, Failure> {
    let mut options = arguments.connection.resolve()?;
    options.exactly_once = arguments.exactly_once;
    let default = (options.endpoints.len() as u64).min(arguments.clients);
    let count = arguments.connections.unwrap_or(default);
    match Pool::connect(options, count as usize).await {
        Ok(pool) => Ok(pool),
        Err(error) => Err(arguments.connection.diagnose(error).await),
    }
}

async fn resp(arguments: &BenchArguments) -> Result<Vec<RespClient>, Failure> {
    let endpoints = resp_endpoints(&arguments.connection.endpoints)?;
    let count = arguments.connections.unwrap_or(arguments.clients);
    let mut clients = Vec::new();
    for i in 0..count as usize {
        let at = &endpoints[i % endpoints.len()];
        let login = arguments.password.as_deref();
        let login = login.map(|password| (arguments.user.as_deref(), password));
        let options = Options {
            keeps_values: arguments.verify,
            merges_sets: arguments.mset,
        };
        let client = RespClient::connect(at, login, options).await;
        clients.push(client.map_err(|error| cannot_connect(at, &error))?);
    }
    Ok(clients)
}

fn cannot_connect(endpoint: &str, error: &std::io::Error) -> Failure {
    let text = error.to_string();
    let message = format!("cannot connect: {endpoint}: {text}");
    match text.split(' ').next() {
        Some("WRONGPASS" | "NOAUTH" | "NOPERM") => {
            Failure::new(Code::CannotConnect, message).hint("check --user and --password")
        }
        _ => Failure::new(Code::CannotConnect, message)
            .hint("--api resp needs the nodes' Redis addresses as endpoints, such as 127.0.0.1:6380"),
    }
}

fn resp_endpoints(given: &[String]) -> Result<Vec<String>, Failure> {
    const DEFAULT: &str = "127.0.0.1:6380";
    if !given.is_empty() {
        return Ok(given.to_vec());
    }
    let profile = Profile::read(Path::new(DEV_DIRECTORY))?;
    let listed = profile
        .map(|profile| profile.resp)
        .filter(|listed| !listed.is_empty());
    Ok(listed.unwrap_or_else(|| vec![DEFAULT.to_string()]))
}
