//! `mesh function` under the Lambda emulators of AWS and of cargo-lambda, and as an HTTP endpoint.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use mesh_tests::{MeshHome, NodeProcess, ProcessTree, binary, skip, target};
use serde_json::{Value, json};

use super::{Desk, free_port, json_of, run, wait_for_port, with_parent};

/// One instance of a function, which serves one invocation after another.
struct Function {
    url: String,
    processes: Vec<NodeProcess>,
    /// Its `TMPDIR` is below.
    directory: tempfile::TempDir,
}

pub(super) fn emulator(name: &str) -> Option<PathBuf> {
    let path = target().join("emulators").join(name);
    if !path.exists() {
        skip::missing(format_args!("{name} is not installed: run tests/prepare/emulators"));
    }
    path.exists().then_some(path)
}

impl Function {
    fn at(port: u16, name: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("tmp")).unwrap();
        std::os::unix::fs::symlink(binary(), directory.path().join("bootstrap")).unwrap();
        let url = format!("http://127.0.0.1:{port}/2015-03-31/functions/{name}/invocations");
        Self { url, processes: Vec::new(), directory }
    }

    fn start(&mut self, command: &mut Command) {
        command.current_dir(&self.directory).env("TMPDIR", self.directory.path().join("tmp"));
        self.processes.push(NodeProcess::start(command.stdout(Stdio::null())));
    }

    fn of_aws(timeout_s: &str) -> Option<Self> {
        let (port, api) = (free_port(), format!("127.0.0.1:{}", free_port()));
        let (mut function, mut command) =
            (Self::at(port, "function"), with_parent("TERM", emulator("aws-lambda-rie")?));
        command.args(["--runtime-interface-emulator-address", &format!("127.0.0.1:{port}")]);
        command
            .args(["--runtime-api-address", &api, "./bootstrap"])
            .env("AWS_LAMBDA_RUNTIME_API", &api);
        function.start(
            command
                .env("AWS_LAMBDA_FUNCTION_TIMEOUT", timeout_s)
                .env("AWS_LAMBDA_FUNCTION_NAME", "function"),
        );
        wait_for_port(port);
        Some(function)
    }

    fn of_cargo_lambda() -> Option<Self> {
        let port = free_port();
        let (mut function, mut command) =
            (Self::at(port, "f"), with_parent("KILL", emulator("cargo-lambda")?));
        let manifest =
            "package = {name = 'f', version = '1.0.0'}\nbin = [{name = 'f', path = 'f.rs'}]";
        std::fs::write(function.directory.path().join("Cargo.toml"), manifest).unwrap();
        function.start(command.args([
            "lambda",
            "watch",
            "--only-lambda-apis",
            "-A",
            "127.0.0.1",
            "-P",
            &port.to_string(),
        ]));
        wait_for_port(port);
        function.start(
            with_parent("KILL", "./bootstrap")
                .env("AWS_LAMBDA_RUNTIME_API", format!("127.0.0.1:{port}/.rt/f")),
        );
        Some(function)
    }

    fn invoke(&self, event: &Value) -> Value {
        json_of(&post(&self.url, &event.to_string(), "").1)
    }

    /// Checks wrong events, then two invocations for different meshes.
    fn assert_serves(&self) {
        for (event, part) in [
            (json!({"tiket": 1}), "tiket"),
            (json!({"ticket": "x"}), "`ticket`"),
            (json!(7), "an object"),
        ] {
            let answer = self.invoke(&event).to_string();
            assert!(answer.contains("invalid event") && answer.contains(part), "{answer}");
        }
        for count in [50, 2] {
            let desk = Desk::new();
            let (mut sleeps, mut receipts) = (desk.start_sleeps(count, "0"), 0);
            // On a busy machine, an invocation may be idle too early.
            while !sleeps.has_ended() {
                let report = self.invoke(&json!({"ticket": desk.ticket(), "idle_exit_s": 2}));
                assert_eq!(report["end"], "idle", "{report}");
                receipts += report["receipts"].as_array().unwrap().len();
            }
            sleeps.assert_complete();
            assert!(receipts >= count, "{receipts}");
            assert_eq!(self.directory.path().join("tmp").read_dir().unwrap().count(), 0);
            mesh_tests::wait_until("the farewell", || desk.members().is_empty());
        }
    }

    /// Checks that a thunk which outlasts the invocation runs on another worker.
    fn assert_hands_back(&self, mut event: Value) {
        let desk = Desk::new();
        let mut thunks = (0..).map(|number| {
            let time = format!("4.{number:03}");
            let words = ["run", "--remote-only", "-i", "/bin/sh", "--", "sleep", &time];
            desk.home().command_with_parent(words).spawn().unwrap()
        });
        let mut sleep = thunks.next().unwrap();
        event["ticket"] = desk.ticket().into();
        mesh_tests::wait_until("a thunk to be stopped", || {
            // The requester runs a thunk itself if no invocation has claimed it within ten seconds.
            if let Some(status) = sleep.try_wait().unwrap() {
                assert!(status.success());
                sleep = thunks.next().unwrap();
            }
            let report = self.invoke(&event);
            assert_eq!(
                (&report["end"], &report["succeeded"]),
                (&json!("lifetime"), &json!(0)),
                "{report}"
            );
            report["unfinished"] == 1
        });
        let other = NodeProcess::join(desk.home(), &["--ephemeral", &desk.ticket()]);
        assert!(sleep.wait().unwrap().success());
        other.interrupt();
    }
}

impl Drop for Function {
    fn drop(&mut self) {
        self.processes.iter().for_each(|process| ProcessTree::of_process(process.pid()).kill());
    }
}

/// Compiles a statement into a static program, and returns the output of a command for that file.
fn compile(mesh: &MeshHome, statement: &str, command: &str) -> String {
    let line = format!(
        "echo 'int main() {{ {statement}; }}' | gcc -include stdio.h -include unistd.h -static -s -xc -; {command} a.out"
    );
    run(&mut super::script(mesh, mesh.home(), &line)).ok()
}

fn thunk_of(program: Value, number: usize) -> Value {
    json!({
        "function": {"executable": "/program", "arguments": [number.to_string()]},
        "inputs": {"/program": {"source": program, "mode": "executable"}},
        "outputs": {"out": {"path": "/out/none", "required": false}},
    })
}

/// Returns the status and the body of the response.
fn post(url: &str, body: &str, token: &str) -> (String, String) {
    let mut curl = with_parent("KILL", "curl");
    curl.args([
        "-sS",
        "-m",
        "90",
        "-w",
        "%{stderr}%{http_code}",
        "-H",
        &format!("Authorization: Bearer {token}"),
        "-d",
        body,
        url,
    ]);
    let answer = run(&mut curl);
    (answer.stderr, answer.stdout)
}

#[test]
fn the_emulator_of_aws_invokes_a_worker() {
    let Some(function) = Function::of_aws("300") else { return };
    function.assert_serves();
    Function::of_aws("5").unwrap().assert_hands_back(json!({}));
}

#[test]
fn the_emulator_of_cargo_lambda_invokes_a_worker() {
    let Some(function) = Function::of_cargo_lambda() else { return };
    function.assert_serves();
    // Its deadline is always ten minutes.
    function.assert_hands_back(json!({"max_lifetime_s": 3}));
}

#[test]
fn a_burst_invokes_sixteen_functions_at_once() {
    let Some(functions): Option<Vec<_>> = (0..16).map(|_| Function::of_aws("300")).collect() else {
        return;
    };
    let urls: Vec<&str> = functions.iter().map(|function| function.url.as_str()).collect();
    let desk = Desk::new();
    let burst = desk
        .burst(&[&format!("lambda:{}", urls.join(",")), "--max", "16", "--idle-exit", "60s"], &[]);
    let program = compile(desk.home(), "sleep(1)", "mesh put");
    let thunks: String = (0..96)
        .map(|number| format!("{}\n", thunk_of(json!({"value": program}), number)))
        .collect();
    assert_eq!(
        desk.home()
            .run_with(["force", "--slots", "0", "-"], thunks.as_bytes())
            .ok()
            .lines()
            .count(),
        96
    );
    mesh_tests::wait_until("sixteen workers", || desk.members().len() == 16);
    burst.interrupt();
    assert_eq!(desk.members(), [] as [Value; 0]);
}

#[test]
fn an_invocation_is_private_and_ends_with_a_killed_function() {
    let (mesh, place) = (MeshHome::new(), tempfile::tempdir().unwrap());
    let start = || {
        let address = format!("127.0.0.1:{}", free_port());
        let mut command = mesh.command_with_parent(["function", "--listen", &address]);
        command.env("MESH_FUNCTION_TOKEN", "secret").env("TMPDIR", place.path());
        let mut function = NodeProcess::start(&mut command);
        function.wait_for_line("listening on");
        (function, format!("http://{address}/"))
    };
    let (mut function, url) = start();
    let thunk = thunk_of(json!({"base64": compile(&mesh, "pause()", "base64 -w0")}), 0);
    let event = mesh.home().join("event");
    std::fs::write(&event, json!({"thunks": [thunk]}).to_string()).unwrap();
    let words = ["-s", "--oauth2-bearer", "secret", "-d", &format!("@{}", event.display()), &url];
    let _caller = NodeProcess::start(with_parent("KILL", "curl").args(words));
    mesh_tests::wait_until("the thunk", || {
        mesh_tests::descendants_named(function.pid(), "program") == 1
    });
    let homes = || Vec::from_iter(place.path().read_dir().unwrap().flatten());
    assert_eq!(homes()[0].metadata().unwrap().permissions().mode() & 0o777, 0o700);
    let processes = ProcessTree::of_process(function.pid());
    function.kill();
    processes.wait_until_gone();
    let (_function, url) = start();
    assert_eq!(post(&url, r#"{"thunks": []}"#, "secret").0, "200");
    assert!(homes().is_empty());
}

#[test]
fn the_http_endpoint_needs_its_token_and_runs_batches_and_workers() {
    let (mesh, address, token) = (
        MeshHome::new(),
        format!("127.0.0.1:{}", free_port()),
        [("MESH_FUNCTION_TOKEN", "secret")],
    );
    let (words, url) =
        (["function", "--listen", &address, "--concurrency", "1"], format!("http://{address}/"));
    assert!(mesh.run(words).stderr.contains("without a token"));
    let mut function = NodeProcess::start(mesh.command_with_parent(words).envs(token));
    function.wait_for_line("listening on");
    assert_eq!([post(&url, "{}", "wrong").0, post(&url, "{", "secret").0], ["401", "400"]);

    let thunk = thunk_of(json!({"base64": compile(&mesh, r#"puts("hi")"#, "base64 -w0")}), 0);
    let event = mesh.home().join("event");
    std::fs::write(&event, json!({"thunks": [thunk, {"wrong": 1}]}).to_string()).unwrap();
    let answer = json_of(&post(&url, &format!("@{}", event.display()), "secret").1);
    assert!(
        answer["results"][0].to_string().contains("aGkK")
            && answer["results"][1]["error"].is_string(),
        "{answer}"
    );

    let write = |statement, count| {
        let program = json!({"base64": compile(&mesh, statement, "base64 -w0")});
        let thunks = Vec::from_iter((0..count).map(|number| thunk_of(program.clone(), number)));
        std::fs::write(&event, json!({"thunks": thunks}).to_string()).unwrap();
        format!("@{}", event.display())
    };
    for (statement, count) in [(r#"printf("%5000000d", 1)"#, 1), (r#"printf("%3000000d", 1)"#, 2)] {
        assert_eq!(
            post(&url, &write(statement, count), "secret").1.matches("too large").count(),
            1
        );
    }
    let is_free =
        || run(Command::new("curl").args(["-s", &format!("{url}healthz")])).ok() == r#"{"free":1}"#;
    let caller = NodeProcess::start(with_parent("KILL", "curl").args([
        "-s",
        "--oauth2-bearer",
        "secret",
        "-d",
        &write("pause()", 1),
        &url,
    ]));
    mesh_tests::wait_until("the thunk", || {
        mesh_tests::descendants_named(function.pid(), "program") == 1
    });
    assert!(!is_free());
    drop(caller);
    mesh_tests::wait_until("the end of the invocation", is_free);

    let desk = Desk::new();
    let burst = desk.burst(
        &[&format!("http://127.0.0.1:1/,{url}"), "--max", "1", "--idle-exit", "60s"],
        &token,
    );
    desk.assert_served(3, "0");
    assert_eq!(post(&url, "{}", "secret").0, "429");
    burst.interrupt();
    function.interrupt();
}
