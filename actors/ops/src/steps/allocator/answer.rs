//! Parses the response of an external allocator (iallocator). Errors use Ganeti's wording.

use gantry_model::errors::{Fault, FaultCode};
use gantry_placement::FailMode;
use serde_json::Value;

/// Returns the `result` field of a response that reports success.
pub(super) fn parse_result(allocator: &str, answer: &str) -> Result<Value, Fault> {
    let unreadable = |reason: &str| {
        let text = format!("Can't parse iallocator results: {reason} (iallocator '{allocator}')");
        Fault::new(FaultCode::EnvironmentError, text)
    };
    let document: Value =
        serde_json::from_str(answer).map_err(|error| unreadable(&error.to_string()))?;
    if !document.is_object() {
        return Err(unreadable("not a dict"));
    }
    let field = |key: &str| document.get(key);
    let missing = |key: &str| unreadable(&format!("missing key '{key}'"));
    let success = field("success").ok_or_else(|| missing("success"))?;
    let info = field("info").ok_or_else(|| missing("info"))?;
    // Old allocators call this field `nodes`.
    let result = field("result").or_else(|| field("nodes")).ok_or_else(|| missing("result"))?;
    if success != &Value::Bool(true) {
        return Err(allocation_error(allocator, info.as_str().unwrap_or(&info.to_string())));
    }
    Ok(result.clone())
}

/// Returns the node of an answer to `allocate-secondary`.
pub(super) fn parse_node(allocator: &str, answer: &str) -> Result<String, Fault> {
    match parse_result(allocator, answer)? {
        Value::String(name) => Ok(name),
        other => {
            let text = format!("iallocator '{allocator}' returned {other}, not the name of a node");
            Err(Fault::new(FaultCode::EnvironmentError, text))
        }
    }
}

/// Returns the selected node names, and checks that there are `n_nodes` of them.
pub(super) fn parse_nodes(
    allocator: &str,
    answer: &str,
    n_nodes: usize,
) -> Result<Vec<String>, Fault> {
    let result = parse_result(allocator, answer)?;
    let name = |node: &Value| node.as_str().map(str::to_owned);
    let names: Option<Vec<String>> =
        result.as_array().and_then(|nodes| nodes.iter().map(name).collect());
    match names {
        Some(names) if names.len() == n_nodes => Ok(names),
        Some(names) => {
            let text = format!(
                "iallocator returned invalid number of nodes ({}), required {n_nodes} (iallocator \
                 '{allocator}')",
                names.len()
            );
            Err(Fault::new(FaultCode::EnvironmentError, text))
        }
        None => {
            let text = format!(
                "iallocator returned invalid result, expected a list of names of nodes, got \
                 {result} (iallocator '{allocator}')"
            );
            Err(Fault::new(FaultCode::EnvironmentError, text))
        }
    }
}

/// The error for an allocator that found no suitable nodes.
pub(super) fn allocation_error(allocator: &str, info: &str) -> Fault {
    let named = FailMode::ALL.iter().filter(|reason| info.contains(&format!("{reason}:")));
    let meanings: String =
        named.map(|reason| format!("; {reason} means: {}", reason.description())).collect();
    let text = format!(
        "Can't compute nodes using iallocator '{allocator}': {info}{meanings}; name the node with \
         -n (in a batch: pnode) to choose it yourself"
    );
    Fault::new(FaultCode::InsufficientResources, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    // covers: X162
    #[test]
    fn names_are_read_from_new_and_old_answers() {
        for key in ["result", "nodes"] {
            let answer = format!(r#"{{"success": true, "info": "ok", "{key}": ["a", "b"]}}"#);
            assert_eq!(parse_nodes("ours", &answer, 2), Ok(vec!["a".to_owned(), "b".to_owned()]));
        }
    }

    #[test]
    fn allocation_failure_quotes_the_allocator() {
        let answer = r#"{"success": false, "info": "all full", "result": []}"#;
        let fault = parse_nodes("ours", answer, 1).expect_err("no place");
        assert_eq!(fault.code, FaultCode::InsufficientResources);
        let start = "Can't compute nodes using iallocator 'ours': all full";
        assert!(fault.message.starts_with(start), "{fault:?}");
    }

    // covers: X150
    #[test]
    fn malformed_response_is_rejected_with_a_reason() {
        for (answer, reason) in [
            ("", "EOF"),
            ("node3", "expected ident"),
            ("[]", "not a dict"),
            (r#"{"info": "", "result": []}"#, "missing key 'success'"),
            (r#"{"success": true, "result": []}"#, "missing key 'info'"),
            (r#"{"success": true, "info": ""}"#, "missing key 'result'"),
            (r#"{"success": true, "info": "", "result": ["a", "b"]}"#, "number of nodes (2)"),
            (r#"{"success": true, "info": "", "result": "a"}"#, "got \"a\""),
            (r#"{"success": true, "info": "", "result": [1]}"#, "got [1]"),
        ] {
            let fault = parse_nodes("ours", answer, 1).expect_err(answer);
            assert_eq!(fault.code, FaultCode::EnvironmentError);
            assert!(fault.message.contains(reason), "{answer}: {fault:?}");
            assert!(fault.message.contains("'ours'"), "{fault:?}");
        }
    }
}
