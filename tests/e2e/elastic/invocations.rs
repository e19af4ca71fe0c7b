//! `mesh function` behind gateways: wrapped events, time limits, and callers that hang up.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use mesh_tests::{MeshHome, NodeProcess, wait_until};
use serde_json::{Value, json};

use super::platforms::respond;
use super::{Desk, free_port, json_of};

#[test]
fn a_request_to_a_function_url_is_unwrapped_and_needs_the_token() {
    let (mesh, api) = (MeshHome::new(), TcpListener::bind("127.0.0.1:0").unwrap());
    let mut command = mesh.command_with_parent(["function"]);
    command.env("AWS_LAMBDA_RUNTIME_API", api.local_addr().unwrap().to_string());
    let _runtime = NodeProcess::start(command.env("MESH_FUNCTION_TOKEN", "secret"));
    let invoke = |changes: Value| {
        let mut event = json!({
            "version": "2.0",
            "headers": {"authorization": "Bearer secret"},
            "requestContext": {"http": {"method": "POST"}},
            "body": r#"{"thunks": []}"#,
            "isBase64Encoded": false,
        });
        event.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        respond(&api, "200 OK\r\nLambda-Runtime-Aws-Request-Id: 1", &event.to_string());
        let (head, response) = respond(&api, "202 Accepted", "");
        assert!(head.contains("/1/response "), "{head}");
        response
    };
    let served = json!({"results": []});
    assert_eq!(invoke(json!({})), served);
    assert_eq!(invoke(json!({"body": "eyJ0aHVua3MiOltdfQ==", "isBase64Encoded": true})), served);
    assert_eq!(
        invoke(json!({"headers": {}, "requestContext": {"authorizer": {"iam": {}}}})),
        served
    );
    let older = invoke(json!({"version": "1.0", "headers": {"Authorization": "Bearer secret"}}));
    assert_eq!(
        (&older["statusCode"], json_of(older["body"].as_str().unwrap())),
        (&json!(200), served)
    );
    for (changes, status) in [
        (json!({"headers": {"authorization": "Bearer wrong"}}), 401),
        (json!({"headers": null}), 401),
        (json!({"body": "{"}), 400),
        (json!({"body": null}), 400),
        (json!({"isBase64Encoded": true}), 400),
        (json!({"requestContext": {"http": {"method": "GET"}}}), 404),
    ] {
        let refused = invoke(changes);
        assert_eq!(refused["statusCode"], status, "{refused}");
        assert!(json_of(refused["body"].as_str().unwrap())["errorMessage"].is_string());
    }
}

fn serve(mesh: &MeshHome, options: &[&str], variables: &[(&str, &str)]) -> (NodeProcess, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let words = ["function", "--no-token", "--listen", &address];
    let mut command = mesh.command_with_parent(words.iter().chain(options));
    let mut function = NodeProcess::start(command.envs(variables.iter().copied()));
    function.wait_for_line("listening on");
    (function, address)
}

/// Invokes a worker that would stay for a quarter of an hour. HTTP/1.0 has no chunks.
fn invoke(address: &str, header: &str, desk: &Desk) -> TcpStream {
    let event = json!({"ticket": desk.ticket(), "idle_exit_s": 900}).to_string();
    let (mut stream, length) = (TcpStream::connect(address).unwrap(), event.len());
    write!(stream, "POST / HTTP/1.0\r\n{header}\r\nContent-Length: {length}\r\n\r\n{event}")
        .unwrap();
    stream
}

fn body_of(mut stream: TcpStream) -> String {
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

#[test]
fn an_invocation_knows_the_time_limit_of_its_platform() {
    let (desk, other) = (Desk::new(), "Accept: */*");
    for (options, variables, header) in [
        (&["--timeout=2s"][..], &[][..], other),
        (&[], &[("exec_timeout", "2s"), ("write_timeout", "1m")], other),
        (&[], &[("write_timeout", "2")], "X-Call-Id: 1"),
        (&[], &[("K_REVISION", "f-00001")], "X-Envoy-Expected-Rq-Timeout-Ms: 2000"),
    ] {
        let (_function, address) = serve(desk.home(), options, variables);
        let body = body_of(invoke(&address, header, &desk));
        assert!(body.contains("no time is left"), "{options:?} {variables:?}: {body}");
    }
}

#[test]
fn a_worker_ends_before_the_time_limit_and_keeps_its_connection_busy() {
    let desk = Desk::new();
    let (_function, address) = serve(desk.home(), &["--timeout=10s"], &[]);
    let body = body_of(invoke(&address, "Mesh-Heartbeat: 1", &desk));
    assert!(body.starts_with(' '), "{body:?}");
    assert_eq!(json_of(&body)["end"], "lifetime", "{body}");
}

#[test]
fn a_worker_says_farewell_when_its_caller_hangs_up() {
    let desk = Desk::new();
    let (mut function, address) = serve(desk.home(), &[], &[]);
    let caller = invoke(&address, "Accept: */*", &desk);
    function.wait_for_line("desk connected");
    drop(caller);
    function.wait_for_line("stopping");
    wait_until("the farewell", || desk.members().is_empty());
    function.interrupt();
}
