//! Output to closed pipes, and very long output.

use std::fs::File;
use std::process::{Command, Stdio};

use mesh_tests::MeshHome;

/// Returns a pipe without a reader.
fn closed() -> Stdio {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    writer.into()
}

/// Returns the exit code of a command whose output streams are closed pipes.
fn code(mut command: Command) -> Option<i32> {
    command.stdin(Stdio::null()).stdout(closed()).stderr(closed());
    command.status().unwrap().code()
}

#[test]
fn a_build_with_closed_streams_has_the_exit_code_of_its_command() {
    let mesh = MeshHome::new();
    for mode in [&[][..], &["--eager"]] {
        let build = |script: &str| {
            let mut command = mesh.command(["build"]);
            command.args(mode).args(["--", "sh", "-c", script]);
            code(command)
        };
        assert_eq!(build("true"), Some(0));
        assert_eq!(build("exit 3"), Some(3));
    }
}

#[test]
fn commands_with_closed_streams_keep_their_exit_codes() {
    let mesh = MeshHome::new();
    let name = mesh.run_with(["put", "-"], b"some bytes").ok();
    assert_eq!(code(mesh.command(["cat", &name])), Some(0));
    assert_eq!(code(mesh.command(["store", "stats"])), Some(0));
    assert_eq!(code(mesh.command(["--help"])), Some(0));
    let absent = format!("V{}-3", "0".repeat(64));
    assert_eq!(code(mesh.command(["cat", &absent])), Some(66), "an error keeps its code");
}

#[test]
fn output_to_a_full_device_is_an_error() {
    let mesh = MeshHome::new();
    let name = mesh.run_with(["put", "-"], b"no line").ok();
    let full = File::options().write(true).open("/dev/full").unwrap();
    let status = mesh.command(["cat", &name]).stdout(full).status().unwrap();
    assert_ne!(status.code(), Some(0));
}

/// The memo stores only a part of such a stream. The build must print all of it, even with a full memo.
#[test]
fn a_build_prints_all_output_of_a_tool_that_exceeds_the_limit() {
    let place = tempfile::tempdir().unwrap();
    let message = format!("#pragma message \"{}\"\n", "x".repeat(3000));
    std::fs::write(place.path().join("a.c"), message.repeat(3000) + "int a;\n").unwrap();
    std::fs::write(place.path().join("Makefile"), "a.o: a.c\n\tgcc -c a.c\n").unwrap();
    let build = |mut command: Command| {
        let _ = std::fs::remove_file(place.path().join("a.o"));
        let output = command.current_dir(place.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(0));
        // Messages of mesh are on separate lines.
        let lines = output.stderr.split_inclusive(|byte| *byte == b'\n');
        let said = lines.filter(|line| !line.starts_with(b"mesh: ")).flatten().copied();
        let said: Vec<u8> = said.collect();
        (output.stdout, said, std::fs::read(place.path().join("a.o")).unwrap())
    };
    let plain = build(Command::new("make"));
    assert!(plain.1.len() > 16 << 20);
    let mesh = MeshHome::new();
    for _ in 0..2 {
        assert!(build(mesh.command(["make"])) == plain);
    }
}
