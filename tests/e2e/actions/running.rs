//! Actions on one machine.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use bazel_remote_apis::google::protobuf::Duration;
use mesh_tests::{MeshHome, Random, commands_with_env, rounds, wait_until};
use tonic::Code;

use super::{Client, ExecutionClient, Files, Script, alone, api, files, workspace};

/// Lines of shell in which each `@` takes one of [`PATHS`].
const LINES: &[&str] = &[
    "echo new > @",
    "echo more >> @",
    "cat @ > @",
    "cp @ @",
    "cp -R @ @",
    "mv @ @",
    "rm -r @",
    "mkdir -p @",
    "ln -s a @",
    "ln @ @",
    "chmod +x @",
    "sed -i s/t/T/ @",
    "ls @",
    "wc -c @",
    "find @ | sort",
    "./tool @",
    "test -x @ && echo runs",
    "exit 3",
];
const PATHS: &[&str] = &[
    "a",
    "b",
    "large",
    "link",
    "in",
    "in/c",
    "in/deep/d",
    "out/x",
    "out/tree",
    "out/tree/y",
    "out/tree/z/w",
];
const OUTPUTS: &[&str] = &["a", "b", "in/deep", "out/x", "out/tree"];

/// Adds what is at a path, as [`Client::outputs`] has it.
fn collect(root: &Path, path: &str, all: &mut Files) {
    let place = root.join(path);
    let Ok(found) = place.symlink_metadata() else { return };
    if found.is_symlink() {
        all.insert(path.into(), format!("->{}", place.read_link().unwrap().display()));
    } else if found.is_dir() {
        all.insert(format!("{path}/"), String::new());
        for entry in place.read_dir().unwrap() {
            collect(root, &format!("{path}/{}", entry.unwrap().file_name().display()), all);
        }
    } else {
        let star = if found.permissions().mode() & 0o100 != 0 { "*" } else { "" };
        all.insert(format!("{path}{star}"), fs::read_to_string(place).unwrap());
    }
}

/// Runs a script without mesh. Returns its exit status, its standard output and its outputs.
fn plainly(script: &Script) -> (i32, String, Files) {
    let root = tempfile::tempdir().unwrap();
    for path in script.inputs.keys().chain(&script.command.output_paths) {
        fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
    }
    for (path, text) in &script.inputs {
        let path = root.path().join(path);
        match text.strip_prefix("->") {
            Some(target) => std::os::unix::fs::symlink(target, path).unwrap(),
            None => {
                // A descriptor of this process could reach the child of another test, and keep a program busy.
                let mode = if text.starts_with("#!") { "755" } else { "644" };
                fs::write(root.path().join("new"), text).unwrap();
                assert!(
                    Command::new("install")
                        .args(["-m", mode, "new"])
                        .arg(path)
                        .current_dir(&root)
                        .status()
                        .unwrap()
                        .success()
                );
                fs::remove_file(root.path().join("new")).unwrap();
            }
        }
    }
    let mut command = Command::new("/bin/sh");
    command.args(&script.command.arguments[1..]).env_clear().env("PATH", "/usr/bin:/bin");
    let (ended, mut outputs) = (command.current_dir(&root).output().unwrap(), Files::new());
    // An output behind a link is none.
    let is_direct = |path: &&String| {
        !Path::new(path)
            .ancestors()
            .skip(1)
            .any(|it| root.path().join(it).components().as_path().is_symlink())
    };
    script
        .command
        .output_paths
        .iter()
        .filter(is_direct)
        .for_each(|it| collect(root.path(), it, &mut outputs));
    (ended.status.code().unwrap(), String::from_utf8(ended.stdout).unwrap(), outputs)
}

/// Compares random scripts with their plain runs. Returns the responses.
pub(super) fn compare_random_scripts(client: &Client, count: u64) -> Vec<api::ExecuteResponse> {
    let (mut random, large) = (Random::new(), "text\n".repeat(60_000));
    let tool = "#!/bin/sh\necho made > $1\n";
    let inputs = files([
        ("a", "first\n"),
        ("large", &large),
        ("link", "->in/c"),
        ("in/c", "third\n"),
        ("in/deep/d", ""),
        ("tool", tool),
    ]);
    let responses = (0..rounds(count)).map(|_| {
        let lines = (0..5).map(|_| {
            let parts = random.choose(LINES).split('@');
            parts
                .map(str::to_owned)
                .reduce(|line, part| format!("{line}{}{part}", random.choose(PATHS)))
                .unwrap()
        });
        let script = Script::new(
            &format!("set +e; {}", Vec::from_iter(lines).join("; ")),
            inputs.clone(),
            OUTPUTS,
        );
        let (plain, response) = (plainly(&script), client.execute(&script));
        let result =
            response.result.as_ref().unwrap_or_else(|| panic!("{}: {response:?}", script.line));
        let meshed = (result.exit_code, client.text(&result.stdout_digest), client.outputs(result));
        assert!(
            meshed == plain,
            "{}\n{:.900}\n{:.900}",
            script.line,
            format!("{meshed:?}"),
            format!("{plain:?}")
        );
        let cached = client.cached(&script);
        assert_eq!(
            cached.is_some(),
            plain.0 == 0 && response.message.is_empty(),
            "{}",
            script.line
        );
        assert!(cached.is_none_or(|it| client.outputs(&it) == plain.2), "{}", script.line);
        response
    });
    responses.collect()
}

#[test]
fn random_scripts_equal_their_plain_runs() {
    let responses = compare_random_scripts(&alone(&[]).0, 40);
    let plain = Vec::from_iter(responses.iter().map(|it| &it.message).filter(|it| !it.is_empty()));
    assert!(plain.len() * 2 < responses.len(), "{plain:?}");
}

#[test]
fn a_result_counts_only_while_the_files_of_the_system_that_it_has_used_are_the_same() {
    let (client, workspace, _user) = &alone(&[]);
    // The project stands for the system here, since only root can change that.
    let [first, second] = ["first", "second"].map(|it| workspace.path().join(it));
    fs::write(&second, "2\n").unwrap();
    let script = Script::new(
        &format!("cat {} || cat {}", first.display(), second.display()),
        files([]),
        &[],
    );
    for (change, wanted) in [
        (None, ("2\n", false)),
        (None, ("2\n", true)),
        (Some((&second, "3\n")), ("3\n", false)),
        (Some((&second, "2\n")), ("2\n", true)),
        (Some((&first, "1\n")), ("1\n", false)),
    ] {
        change.into_iter().for_each(|(path, text)| fs::write(path, text).unwrap());
        let (text, is_reused) = client.said(&script);
        assert_eq!((&*text, is_reused), wanted);
    }
    let mut uncached = Script::new("echo again", files([]), &[]);
    uncached.action.do_not_cache = true;
    assert!(
        !client.said(&uncached).1
            && !client.said(&uncached).1
            && client.cached(&uncached).is_none()
    );
}

#[test]
fn a_failed_action_has_its_outputs_and_one_at_its_timeout_its_messages() {
    let (client, ..) = &alone(&[]);
    let mut failing = Script::new(
        "echo report > ../test.xml; echo log >&2; exit 4",
        files([]),
        &["../test.xml", "none"],
    );
    failing.command.working_directory = "below".into();
    let result = client.execute(&failing).result.unwrap();
    assert_eq!((result.exit_code, client.text(&result.stderr_digest)), (4, "log\n".into()));
    assert_eq!(client.outputs(&result), files([("../test.xml", "report\n")]));
    assert!(client.cached(&failing).is_none());
    let mut slow = Script::new("echo begun; sleep 1000", files([]), &[]);
    slow.action.timeout = Some(Duration { seconds: 5, nanos: 0 });
    let response = client.execute(&slow);
    assert_eq!(response.status.unwrap().code, Code::DeadlineExceeded as i32);
    assert_eq!(client.text(&response.result.unwrap().stdout_digest), "begun\n");
    let mut missing = Script::new("", files([]), &[]);
    missing.command.arguments = vec!["./none".into()];
    assert_eq!(client.execute(&missing).result.unwrap().exit_code, 127);
    assert_eq!(client.said(&Script::new("wc -w < /proc/uptime", files([]), &[])).0, "2\n");
    assert_eq!(client.said(&Script::new("sleep 1000 & echo done", files([]), &[])).0, "done\n");
}

/// Returns a script whose processes have a variable of their own, and that variable.
pub(super) fn marked(line: &str, workspace: &Path) -> (Script, String) {
    let (mut script, value) = (Script::new(line, files([]), &[]), workspace.display().to_string());
    let variable = format!("OF_ACTION={value}");
    script
        .command
        .environment_variables
        .push(api::command::EnvironmentVariable { name: "OF_ACTION".into(), value });
    (script, variable)
}

/// Checks that an action can be followed by its name, and ends when nobody does so.
pub(super) fn desert(client: &Client, workspace: &Path, line: &str) {
    let (script, variable) = marked(line, workspace);
    let sleeps = || commands_with_env(&variable).iter().any(|it| it.contains("sleep"));
    let mut states = client.begin(&script).unwrap();
    let name = client.runtime.block_on(states.message()).unwrap().unwrap().name;
    wait_until("the start of the action", sleeps);
    let mut executions = ExecutionClient::new(client.channel.clone());
    let mut follow = || {
        client
            .runtime
            .block_on(executions.wait_execution(api::WaitExecutionRequest { name: name.clone() }))
    };
    drop((follow().unwrap(), states));
    wait_until("the end of the action", || !sleeps());
    assert_eq!(follow().unwrap_err().code(), Code::NotFound);
}

#[test]
fn an_action_ends_when_its_client_has_gone() {
    let (client, workspace, _user) = &alone(&[]);
    desert(client, workspace.path(), "sleep 1000");
    desert(client, workspace.path(), "cat /proc/loadavg; sleep 1000");
}

#[test]
fn an_action_that_no_sandbox_can_run_runs_plainly_and_says_why() {
    let (client, workspace, user) = alone(&[]);
    let script = Script::new(
        "cat /proc/loadavg > /dev/null; cp in out/x",
        files([("in", "text")]),
        &["out/x"],
    );
    let response = client.execute(&script);
    assert_eq!(client.outputs(&response.result.unwrap()), files([("out/x", "text")]));
    assert!(
        response.message.contains("/proc/loadavg") && client.cached(&script).is_none(),
        "{}",
        response.message
    );
    wait_until("the reason, while the executor runs", || {
        let explained = user.command(["explain"]).current_dir(&workspace).output().unwrap();
        let explained = String::from_utf8(explained.stdout).unwrap();
        explained.contains("/proc/loadavg") && explained.contains("//a:target Script")
    });
    let explain =
        |label| user.command(["explain", label]).current_dir(&workspace).output().unwrap();
    let explained = String::from_utf8(explain("//a:target").stdout).unwrap();
    assert!(explained.starts_with("//a:target Script ran: not cacheable"), "{explained}");
    assert!(String::from_utf8_lossy(&explain("//a:tar").stderr).contains("no action of //a:tar "));
    client.execute(&Script::new("true", files([]), &[]));
    wait_until("both actions to be counted", || {
        let stats: serde_json::Value = serde_json::from_str(&user.ok(["stats", "--json"])).unwrap();
        stats["commands"]["here"] == 2
    });
}

#[test]
fn other_users_cannot_read_the_files_of_a_plain_run() {
    let (client, ..) = &alone(&[]);
    let script = Script::new("cat /proc/loadavg > /dev/null; stat -c %a ..", files([]), &[]);
    let response = client.execute(&script);
    assert!(response.message.contains("/proc/loadavg"), "{}", response.message);
    assert_eq!(client.text(&response.result.unwrap().stdout_digest), "700\n");
}

#[test]
fn an_action_gets_a_usual_path_and_keeps_its_secrets_out_of_the_cache() {
    let (client, ..) = &alone(&["--env", "ALLOWED_TOKEN"]);
    let with = |name: &str| {
        let mut script = Script::new("", files([]), &[]);
        script.command.arguments = vec!["env".into()];
        script.command.environment_variables = vec![api::command::EnvironmentVariable {
            name: name.into(),
            value: "some_value_1".into(),
        }];
        script
    };
    for name in ["PANTS_CACHE_KEY_SALT", "ALLOWED_TOKEN"] {
        assert_eq!(
            client.said(&with(name)).0,
            format!("{name}=some_value_1\nPATH=/usr/local/bin:/usr/bin:/bin\n")
        );
    }
    let secret = with("API_TOKEN");
    assert!(
        client.execute(&secret).message.contains("--env API_TOKEN")
            && client.cached(&secret).is_none()
    );
}

#[test]
fn an_action_gets_the_true_values_of_the_kernel() {
    let (client, ..) = &alone(&[]);
    for line in
        ["test -d /sys/fs/cgroup && echo 1 || echo 0", "cat /proc/sys/kernel/pid_max || echo 0"]
    {
        let plain =
            String::from_utf8(Command::new("sh").args(["-c", line]).output().unwrap().stdout);
        let script = Script::new("sh generate", files([("generate", line)]), &[]);
        let result = client.execute(&script).result.unwrap();
        assert_eq!(client.text(&result.stdout_digest), plain.unwrap(), "{line}");
    }
}

#[test]
fn an_action_for_another_platform_is_refused() {
    let (client, ..) = &alone(&[]);
    let [own, other] =
        if cfg!(target_arch = "aarch64") { ["arm-a64", "x86-64"] } else { ["x86-64", "arm-a64"] };
    for (name, value, runs) in [
        ("OSFamily", "Linux", true),
        ("ISA", own, true),
        ("OSFamily", "windows", false),
        ("ISA", other, false),
    ] {
        let mut script = Script::new("true", files([]), &[]);
        let properties = vec![api::platform::Property { name: name.into(), value: value.into() }];
        script.action.platform = Some(api::Platform { properties });
        let refusal = client.begin(&script).err().map(|it| it.code());
        assert_eq!(refusal, (!runs).then_some(Code::FailedPrecondition), "{name} {value}");
    }
}

/// Imports an image that has a shell, and this text in `/release`.
pub(super) fn import_image(user: &MeshHome, text: &str) {
    let directory = tempfile::tempdir().unwrap();
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let line = format!(
        r#"mkdir -p root/bin; cp -L /bin/sh root/bin; cp -L --parents $(ldd /bin/sh | grep -o '/[^ ]*') root
           echo {text} > root/release; tar -C root -cf layer.tar .
           printf '{{"os":"linux","architecture":"{architecture}","config":{{"Env":["OF_IMAGE=set"]}},"rootfs":{{"diff_ids":["sha256:%s"]}}}}' \
             $(sha256sum < layer.tar | cut -c -64) > config.json
           echo '[{{"Config":"config.json","Layers":["layer.tar"]}}]' > manifest.json
           tar -cf image.tar manifest.json config.json layer.tar"#
    );
    assert!(
        Command::new("sh").args(["-ec", &line]).current_dir(&directory).status().unwrap().success()
    );
    user.ok([
        "image",
        "import",
        "--name",
        "example/tools:1",
        directory.path().join("image.tar").to_str().unwrap(),
    ]);
}

pub(super) fn in_image(line: &str) -> Script {
    let mut script = Script::new(line, files([("in", "own\n")]), &[]);
    let property = api::platform::Property {
        name: "container-image".into(),
        value: "docker://example/tools:1".into(),
    };
    script.action.platform = Some(api::Platform { properties: vec![property] });
    script
}

#[test]
fn an_action_that_names_an_image_sees_only_that_and_its_inputs() {
    let (user, workspace) = (MeshHome::new(), workspace());
    let client = Client::start(&user, workspace.path(), &[]);
    let script = in_image(
        "read a < /release; read b < in; test ! -e /etc/passwd; : > /tmp/x; echo $a $b $OF_IMAGE",
    );
    let error = client.begin(&script).unwrap_err();
    assert!(error.message().contains("mesh image import --name example/tools:1"), "{error}");
    import_image(&user, "one");
    assert_eq!(
        [(); 2].map(|()| client.said(&script)),
        [false, true].map(|it| ("one own set\n".to_owned(), it))
    );
    import_image(&user, "two");
    assert_eq!(client.said(&script), ("two own set\n".to_owned(), false));
    // Without its image, it would have another result.
    let status = client.execute(&in_image("read a < /proc/loadavg")).status.unwrap();
    assert_eq!(status.code, Code::FailedPrecondition as i32, "{status:?}");
}
