//! `mesh burst` on platforms that refuse, delay or lose its workers. Scripts and sockets play the platforms.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;

use mesh_tests::{MeshHome, NodeProcess, wait_until};
use serde_json::{Value, json};

use super::{Desk, run};

/// Programs that stand in for those of a platform. They find their directory in `$AT`.
struct Programs(tempfile::TempDir);

impl Programs {
    fn new(scripts: &[(&str, &str)]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in scripts {
            let path = directory.path().join(name);
            fs::write(&path, format!("#!/bin/sh\nAT=${{0%/*}}\n{text}\n")).unwrap();
            fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        Self(directory)
    }

    fn burst(&self, desk: &Desk, arguments: &[&str]) -> NodeProcess {
        let path = format!("{}:{}", self.0.path().display(), std::env::var("PATH").unwrap());
        desk.burst(&[&["--max=1", "--start-time=1s"], arguments].concat(), &[("PATH", &path)])
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap_or_default()
    }
}

/// Returns the input of the only command of a dry run.
pub(super) fn input_of(arguments: &[&str], environment: &[(&str, &str)]) -> String {
    let mesh = MeshHome::new();
    let mut command = mesh.command(["burst", "--max=1", "--dry-run"].iter().chain(arguments));
    let printed = run(command.envs(environment.iter().copied())).ok();
    printed.split_once("<<'END'\n").unwrap().1.strip_suffix("END").unwrap().to_owned()
}

#[test]
fn an_array_requests_memory_unless_the_user_does() {
    assert!(input_of(&["slurm", "--slots=3"], &[]).contains(" --mem=6144M\n"));
    assert!(input_of(&["slurm", "--memory=1G"], &[]).contains(" --mem=1024M\n"));
    assert!(!input_of(&["slurm", "--", "--mem-per-cpu=1G"], &[]).contains("--mem"));
    assert!(!input_of(&["slurm"], &[("SBATCH_MEM_PER_CPU", "1G")]).contains("--mem"));
    for wrong in [["slurm", "--memory=8"], ["http://function.invalid/", "--memory=8G"]] {
        let refused =
            MeshHome::new().run([&["burst", "--max=1", "--dry-run"][..], &wrong].concat());
        assert_eq!(refused.code, Some(64), "{refused:?}");
    }
}

#[test]
fn only_requests_to_lambda_are_signed() {
    let keys = [("AWS_ACCESS_KEY_ID", "hidden"), ("AWS_SECRET_ACCESS_KEY", "hidden")];
    for (url, is_signed) in [
        ("https://lambda.eu-west-1.amazonaws.com/2015-03-31/functions/f/invocations", true),
        ("https://id.lambda-url.eu-west-1.on.aws/", true),
        ("http://id.lambda-url.eu-west-1.on.aws/", false),
        ("https://lambda.eu-west-1.amazonaws.com.example.org/", false),
    ] {
        let input = input_of(&[url], &keys);
        assert_eq!(input.contains(r#"aws-sigv4 = "aws:amz:eu-west-1:lambda""#), is_signed, "{url}");
        assert!(!input.contains("hidden"), "{input}");
    }
}

#[test]
fn requests_to_lambda_get_the_key_of_a_profile_or_are_not_sent() {
    let aws = r#"[ "$AWS_PROFILE $*" = 'work configure export-credentials --format process' ] ||
        { echo 'Token has expired' >&2; exit 255; }
        echo '{"Version": 1, "AccessKeyId": "id", "SecretAccessKey": "secret", "SessionToken": "session"}'"#;
    let curl = "cat > $AT/new; mv $AT/new $AT/request; exec sleep 600";
    let (desk, programs) = (Desk::new(), Programs::new(&[("aws", aws), ("curl", curl)]));
    let path = format!("{}:{}", programs.0.path().display(), std::env::var("PATH").unwrap());
    let variables =
        |profile| [("PATH", &*path), ("AWS_ACCESS_KEY_ID", ""), ("AWS_PROFILE", profile)];
    let (api, url) =
        ("https://lambda.nowhere.amazonaws.com/f", "https://f.lambda-url.nowhere.on.aws/");
    for (target, profile) in [(api, ""), (url, "old")] {
        let ended = run(desk.home().command(["burst", "--max=1", target]).envs(variables(profile)));
        assert!(ended.code == Some(69) && ended.stderr.contains("Token has expired"), "{ended:?}");
    }
    // A function URL may be public.
    drop(desk.burst(&["--max=1", url], &variables("")));
    let _burst = desk.burst(&["--max=1", "--start-time=1s", api], &variables("work"));
    let _demand = desk.demand();
    wait_until("a request", || !programs.read("request").is_empty());
    for part in ["aws:amz:nowhere:lambda", "id:secret", "X-Amz-Security-Token: session"] {
        assert!(programs.read("request").contains(part), "{part}");
    }
}

#[test]
fn an_array_is_cancelled_by_its_id_and_cluster() {
    let desk = Desk::new();
    let _demand = desk.demand();
    for (receipt, cancel) in [
        ("Submitted batch job 4711 on cluster big", "--clusters=big --quiet 4711\n"),
        ("12;small", "--clusters=small --quiet 12\n"),
    ] {
        let sbatch =
            format!("echo 'sbatch: 1 note'; echo '{receipt}'; touch $AT/done; exec sleep 600");
        let programs = Programs::new(&[
            ("sbatch", &sbatch),
            ("squeue", "true"),
            ("scancel", r#"echo "$*" > $AT/cancelled"#),
        ]);
        let burst = programs.burst(&desk, &["slurm", "--", "--job-name=mine"]);
        wait_until("the submission", || programs.0.path().join("done").exists());
        burst.interrupt();
        assert_eq!(programs.read("cancelled"), cancel);
    }
}

#[test]
fn a_failed_start_is_reported_with_the_reason_of_the_platform() {
    let desk = Desk::new();
    let _demand = desk.demand();
    let docker = r#"echo 'docker: Error response from daemon: pull access denied for mesh.'
                    echo; echo "Run 'docker run --help' for more information"; exit 125"#;
    let sbatch = "echo 'sbatch: error: QOSMaxSubmitJobPerUserLimit'
                  echo 'sbatch: error: Batch job submission failed: Job violates accounting/QOS policy'; exit 1";
    let pod = json!({
        "metadata": {"annotations": {"batch.kubernetes.io/job-completion-index": "0"}},
        "status": {"phase": "Failed", "reason": "Evicted", "message": "The node was low on memory."},
    });
    let kubectl =
        format!(r#"[ "$2" = pods ] && echo '{}' || echo '{{}}'"#, json!({"items": [pod]}));
    let programs = Programs::new(&[
        ("docker", docker),
        ("sbatch", sbatch),
        ("scancel", "true"),
        ("kubectl", &kubectl),
        ("ssh", "echo 'spare: Permission denied (publickey).' >&2; exit 255"),
    ]);
    let bursts = [
        ("docker", "pull access denied"),
        ("slurm", "QOSMaxSubmitJobPerUserLimit; sbatch: error: Batch job"),
        ("k8s", "a worker failed: its pod failed: Evicted: The node was low on memory."),
        ("ssh:spare", "Permission denied"),
    ];
    for (mut burst, reason) in bursts.map(|(to, reason)| (programs.burst(&desk, &[to]), reason)) {
        burst.wait_for_line(reason);
    }
}

/// Reads a request with its body.
fn read_request(stream: &mut impl BufRead) -> (String, Vec<u8>) {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(stream.read_line(&mut head).unwrap() > 0, "{head}");
    }
    let length = |line: &str| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok();
    let mut body = Vec::new();
    stream.take(head.lines().find_map(length).unwrap_or(0)).read_to_end(&mut body).unwrap();
    (head, body)
}

/// Answers one request, and returns it.
pub(super) fn respond(server: &TcpListener, head: &str, body: &str) -> (String, Value) {
    server.set_nonblocking(true).unwrap();
    let mut accepted = None;
    wait_until("a request", || {
        accepted = server.accept().ok();
        accepted.is_some()
    });
    let mut stream = BufReader::new(accepted.unwrap().0);
    let (request, sent) = read_request(&mut stream);
    let length = body.len();
    write!(stream.get_mut(), "HTTP/1.1 {head}\r\nContent-Length: {length}\r\n\r\n{body}").unwrap();
    (request, serde_json::from_slice(&sent).unwrap_or_default())
}

#[test]
fn a_busy_function_is_left_alone_and_a_broken_one_is_reported() {
    let (desk, servers) =
        (Desk::new(), [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap()));
    let urls = servers.each_ref().map(|it| format!("http://{}/", it.local_addr().unwrap()));
    let _demand = desk.demand();
    let mut burst = desk.burst(&[&urls.join(","), "--max=1"], &[]);
    respond(
        &servers[0],
        "429 Too Many Requests\r\nRetry-After: 600",
        r#"{"message":"Rate Exceeded."}"#,
    );
    burst.wait_for_line(
        r#"will be asked again: the function answered with status 429: {"message":"Rate"#,
    );
    respond(&servers[1], "504 Gateway Timeout", "activator request timeout");
    burst.wait_for_line("failed: the function answered with status 504: activator request timeout");
    // Lambda reports the error of a function with status 200.
    respond(&servers[1], "200 OK", r#"{"errorMessage": "Runtime exited", "errorType": "Exit"}"#);
    burst.wait_for_line("a worker failed: Runtime exited");
    assert!(servers[0].accept().is_err(), "the busy one was asked again");
}

#[test]
fn the_template_for_slurm_takes_its_ticket_from_a_file() {
    let programs = Programs::new(&[("mesh", "echo $MESH_TICKET"), ("ticket", "")]);
    fs::write(programs.0.path().join("ticket"), "secret\n").unwrap();
    let template = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/package/mesh.sbatch");
    let submit = |arguments: &[&str]| {
        let mut command = std::process::Command::new("/bin/sh");
        command.arg(template).args(arguments).current_dir(&programs.0).env_clear();
        run(command.env("PATH", ".:/usr/bin:/bin"))
    };
    assert_eq!(submit(&["ticket"]).ok(), "secret");
    assert!(submit(&[]).stderr.contains("--export=ALL"));
}
