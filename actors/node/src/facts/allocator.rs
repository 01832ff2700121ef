//! Runs iallocators, the operator's programs that choose nodes.
//!
//! The master builds the request and interprets the answer.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;

use gantry_host::{Command, CommandError};
use gantry_model::errors::{Fault, FaultCode};
use gantry_model::rpc::facts::{ALLOCATOR_TIMEOUT, Fact};
use tempfile::{Builder, NamedTempFile};

use crate::env::{NodeEnv, pool_fault};

/// Runs an iallocator and returns its output. The request is passed in a file that only the
/// daemon's user can read.
pub(super) async fn run(
    env: &NodeEnv,
    name: &str,
    options: &[String],
    request: &str,
) -> Result<Fact, Fault> {
    let attempted = format!("run iallocator '{name}'");
    let path = find(env, name, &attempted).await?;
    let request = request.as_bytes().to_vec();
    let written =
        env.run_quick("write the request of an iallocator", move || write_request(&request)).await;
    let file = written
        .map_err(|error| pool_fault(&error, &attempted))?
        .map_err(|error| Fault::from_error(FaultCode::EnvironmentError, &attempted, &error))?;
    let command = Command::new(path).arg(file.path()).args(options).timeout(ALLOCATOR_TIMEOUT);
    match env.scripts.run(command).await {
        Ok(output) => Ok(Fact::Allocator { answer: output.text() }),
        Err(error) => Err(allocator_fault(name, &error)),
    }
}

/// Finds an iallocator in the search path.
///
/// # Errors
/// `UnknownEntity` if there is no such iallocator.
pub(super) async fn find(env: &NodeEnv, name: &str, attempted: &str) -> Result<PathBuf, Fault> {
    let scripts = Arc::clone(&env.scripts);
    let program = name.to_owned();
    let found =
        env.run_quick("look for an iallocator", move || scripts.find_allocator(&program)).await;
    found.map_err(|error| pool_fault(&error, attempted))?.ok_or_else(|| {
        let text = format!("iallocator module '{name}' not found in the search path");
        Fault::new(FaultCode::UnknownEntity, text)
    })
}

fn write_request(request: &[u8]) -> io::Result<NamedTempFile> {
    let mut file = Builder::new().prefix("gantry-iallocator.").tempfile()?;
    file.write_all(request)?;
    Ok(file)
}

/// Builds the fault with Ganeti's wording, including the program's output.
fn allocator_fault(name: &str, error: &CommandError) -> Fault {
    let text = match error {
        CommandError::Failed { status, stdout_tail, stderr_tail, .. } => {
            let output = [stdout_tail, stderr_tail].map(|text| text.trim()).join("\n");
            let output = output.trim();
            format!("iallocator module '{name}' failed: {status}, output '{output}'")
        }
        other => format!("iallocator module '{name}' failed: {other}"),
    };
    Fault::new(FaultCode::EnvironmentError, text)
}
