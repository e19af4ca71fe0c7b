//! Bazel in real projects.

use std::process::Command;

use mesh_tests::{MeshHome, Report, binary, finished, skip, target};

use super::privacy::stored;
use super::team::{WORKER, team};

/// Beginning of each script.
const START: &str = r#"ip link set lo up; exec 2>&1
printf 'startup --output_base=%s\n' "$BASE" > "$HOME/own.bazelrc"
trap 'bazel "--bazelrc=$HOME/own.bazelrc" shutdown; chmod -R u+w "$BASE"; rm -rf "$BASE"' EXIT
plain() { bazel "--bazelrc=$HOME/own.bazelrc" "$@"; }
meshed() { mesh bazel --report "$HOME/$1.json" $WHERE "--bazelrc=$HOME/own.bazelrc" "${@:2}"; }
products() { find -L bazel-bin -name '*.runfiles' -prune -o -type f ! -name '*.d' \( -name '*.[ao]' -o -perm -100 -size +9 \) -print | sort | xargs sha256sum; }
"#;

/// Copies of a package of Debian, in which Bazel runs without a network.
struct Project {
    directory: tempfile::TempDir,
    package: &'static str,
}

impl Project {
    fn new(package: &'static str) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            skip::unable("only root can give a colleague other tools");
            return None;
        }
        if !["bazel-7/bin/bazel", &format!("sources/{package}")]
            .iter()
            .all(|it| target().join(it).exists())
        {
            skip::missing(format!(
                "Bazel or {package} is missing: run tests/prepare/bazel, and tests/prepare/sources {package}"
            ));
            return None;
        }
        Some(Self { directory: tempfile::tempdir().unwrap(), package })
    }

    /// Runs lines of bash in a new copy.
    #[track_caller]
    fn run(&self, user: &MeshHome, copy: &str, lines: &str) -> String {
        let (home, source) = (self.directory.path(), target().join("sources").join(self.package));
        let lines = format!(
            "{START}mkdir -p {copy}; cp -R {}/. {copy}; cd {copy}\n{lines}",
            source.display()
        );
        let path = format!(
            "{}:{}:/usr/bin:/bin:/usr/sbin",
            binary().parent().unwrap().display(),
            target().join("bazel-7/bin").display()
        );
        let mut command = Command::new("unshare");
        command
            .args(["--net", "--mount", "bash", "-ec", &lines])
            .current_dir(home)
            .env_clear()
            .envs(user.variables());
        command
            .env("PATH", path)
            .env("HOME", home)
            .env("BASE", home.join("base"))
            .env("USER", "root");
        finished(command.output().unwrap()).ok()
    }

    /// Returns the numbers of actions that have run, that were reused, and that have run on another member.
    fn counts(&self, name: &str) -> [u64; 3] {
        let report = Report::read(&self.directory.path().join(format!("{name}.json")));
        [
            report.executed,
            report.reused,
            report.json["elsewhere"].as_u64().unwrap_or_else(|| panic!("{}", report.json)),
        ]
    }
}

/// Builds and tests on the worker, and then as a colleague. `header` is one of the system that only some sources read.
fn shares(package: &'static str, targets: &str, header: &str) {
    let (Some(project), Some(mut members)) = (Project::new(package), team()) else { return };
    let first = format!(
        "plain test {targets}; plain build {targets}; products > ~/plain; test -s ~/plain; plain clean
         WHERE=--remote-only meshed first test {targets}; meshed rest build {targets} --remote_download_all; products | diff ~/plain -"
    );
    let said = project.run(members.home(0), "first", &first);
    let [run, reused, elsewhere] = project.counts("first");
    assert!(run > 20 && (reused, elsewhere) == (0, run), "{run} {reused} {elsewhere}\n{said}");
    members.take(WORKER).kill();
    let second = format!(
        r#"echo "build --disk_cache=$HOME/disk" >> .bazelrc
           meshed same test {targets} --remote_download_all; meshed rest build {targets} --remote_download_all
           products | diff ~/plain -
           replace() {{ rm -f ~/other; cp "$1" ~/other; echo "$2" >> ~/other; mount --bind ~/other "$1"; plain clean; }}
           replace {header} '#define OF_COLLEAGUE'; meshed header build {targets}; umount {header}
           replace "$(gcc -print-prog-name=cc1plus)" 'next release'; meshed compiler build {targets} --output_groups=compilation_outputs"#
    );
    let said = project.run(members.home(2), "another/path", &second);
    assert_eq!(project.counts("same"), [0, run, 0], "{said}");
    assert!(matches!(project.counts("header"), [(1..), (1..), 0]), "{said}");
    assert!(matches!(project.counts("compiler"), [(1..), 0, 0]), "{said}");
}

#[test]
fn double_conversion_runs_on_a_member_without_programs_and_a_colleague_reuses_it() {
    shares("double-conversion", "//...", "/usr/include/c++/*/locale");
}

#[test]
fn googletest_does_so_too() {
    shares("googletest", "//:gtest_samples //:sample9_unittest", "/usr/include/netdb.h");
}

#[test]
fn short_tests_stay_in_their_sandboxes_and_a_failed_one_has_its_log_and_its_own_report() {
    let Some(project) = Project::new("double-conversion") else { return };
    let lines = r#"mkdir own; cd own
        printf '#!/bin/sh\necho the log; echo "<own/>" > $XML_OUTPUT_FILE; exit 1\n' > fails.sh; chmod +x fails.sh
        echo 'sh_test(name = "fails", srcs = ["fails.sh"])' > BUILD
        printf '#!/bin/sh\n' > passes.sh; chmod +x passes.sh; echo 'sh_test(name = "passes", srcs = ["passes.sh"])' >> BUILD
        meshed short test :passes --runs_per_test=20
        meshed failed test :fails || echo "status $?"; cat ../bazel-testlogs/own/fails/test.{log,xml}; meshed none version"#;
    let said = project.run(&MeshHome::new(), "first", lines);
    for wanted in ["status 3", "the log", "<own/>", "Build label"] {
        assert!(said.contains(wanted), "{wanted}: {said}");
    }
    assert!(!said.contains("had to run here"), "{said}");
}

/// Makes a workspace whose rules copy files. `copies NAME INPUT…` builds two such rules for each input.
const COPIES: &str = r#"mkdir own; cd own; touch WORKSPACE
    cat > expand.bzl <<'END'
def _expand(ctx):
    ctx.actions.expand_template(template = ctx.file.src, output = ctx.outputs.out)
expand = rule(_expand, attrs = {"src": attr.label(allow_single_file = True), "out": attr.output()})
END
    repository() { mkdir -p ~/$1; touch ~/$1/WORKSPACE; echo 'exports_files(glob(["**"]))' > ~/$1/BUILD
        echo "local_repository(name = '$1', path = '$HOME/$1')" >> WORKSPACE; }
    write() { mkdir -p "$(dirname "$1")"; echo "$2 $(sha256sum <<< "$1")" > "$1"; chmod "${3:-644}" "$1"; }
    copies() {
        echo 'load(":expand.bzl", "expand")' > BUILD
        for n in $(seq 2 $#); do
            echo "expand(name = 'e$n', src = '${!n}', out = 'made$n')
genrule(name = 'g$n', srcs = ['${!n}'], outs = ['direct$n'], cmd = 'rev $< > \$@')
genrule(name = 'h$n', srcs = ['made$n'], outs = ['indirect$n'], cmd = 'rev $< > \$@')" >> BUILD
        done
        WHERE=--remote-only meshed $1 build //:all
    }
"#;

#[test]
fn private_files_stay_here_also_behind_links_and_in_other_repositories() {
    let (Some(project), Some(members)) = (Project::new("double-conversion"), team()) else {
        return;
    };
    let lines = format!(
        r#"{COPIES}repository other; mkdir ~/new
        echo "new_local_repository(name = 'new', path = '$HOME/new', build_file = '@other//:BUILD')" >> WORKSPACE
        for place in . ~/other ~/new ~/linked; do
            write $place/free free; write $place/sub/own canary 600; write $place/closed/file canary; chmod 700 $place/closed
        done
        write ~/single canary 600; write ~/closed/file canary; chmod 700 ~/closed
        ln -s ~/single ~/linked .; ln -s ~/closed/file behind
        write ~/open canary; ln -s ~/open .env; write ~/keys/file canary; ln -s ~/keys .ssh
        write ~/far canary; ln -s ~/far ~/.env; ln -s ~/.env through
        write ~/further canary; ln -s ~/further ~/closed/link; ln -s ~/closed/link between
        copies free free linked/free @other//:free @new//:free
        copies private single behind .env .ssh/file through between {{,linked/,@other//:,@new//:}}{{sub/own,closed/file}}
        write ~/restricted/file canary; printf '[send]\nlocal = true\n' > ~/restricted/.mesh.toml
        write ~/beyond canary; ln -s ~/beyond ~/restricted/link; ln -s ~/restricted/link passing
        copies passing passing; rm passing
        repository restricted; copies restricted @restricted//:file"#
    );
    let said = project.run(members.home(0), "first", &lines);
    let counts = ["free", "private", "passing", "restricted"].map(|it| project.counts(it));
    assert_eq!(counts, [[8, 0, 8], [28, 0, 0], [2, 0, 0], [2, 0, 0]], "{said}");
    let hinted = said.lines().filter(|it| it.contains("bazel clean --expunge"));
    assert!(hinted.map(|it| it.contains("external/restricted")).eq([true]), "{said}");
    assert_eq!(["canary", "yranac"].map(|it| stored(&members, it)), ["", ""]);
}

#[test]
fn what_a_build_without_mesh_or_a_plain_run_has_made_from_a_private_file_stays_here() {
    let (Some(project), Some(members)) = (Project::new("double-conversion"), team()) else {
        return;
    };
    let lines = r#"mkdir chain; echo yranac > chain/.env; echo 1 > chain/open
        cat > chain/named.bzl << 'END'
def _named(ctx):
    made = ctx.actions.declare_directory("made")
    ctx.actions.run_shell(inputs = [ctx.file._text], outputs = [made], command = "touch %s/$(rev chain/.env)" % made.path)
    return DefaultInfo(files = depset([made]))
named = rule(_named, attrs = {"_text": attr.label(default = ".env", allow_single_file = True)})
END
        cat > chain/BUILD << 'END'
load(":named.bzl", "named")
named(name = "named")
genrule(name = "turned", srcs = [".env"], outs = ["turned.out"], cmd = "rev $< > $@")
genrule(name = "joined", srcs = ["turned", "open"], outs = ["joined.out"], cmd = "cat $(SRCS) > $@")
genrule(name = "listed", srcs = ["named", "open"], outs = ["listed.out"], cmd = "ls $(SRCS) > $@")
genrule(name = "free", srcs = ["open"], outs = ["free.out"], cmd = "cat $< > $@")
END
        plain build //chain:all; echo 2 > chain/open
        WHERE=--remote-only meshed chain build //chain:all
        grep -x canary bazel-bin/chain/joined.out; grep -x canary bazel-bin/chain/listed.out"#;
    let said = project.run(members.home(0), "first", lines);
    assert_eq!(project.counts("chain"), [5, 0, 1], "{said}");
    assert_eq!(stored(&members, "canary"), "");
}

#[test]
fn what_a_local_action_has_encoded_stays_here_if_its_source_is_private() {
    let (Some(project), Some(members)) = (Project::new("double-conversion"), team()) else {
        return;
    };
    let mut random = mesh_tests::Random::new();
    let hiding = random.choose(&["chmod 600 chain/phrase", "echo phrase > .gitignore"]);
    let local = random.choose(&["local = True", "tags = ['no-remote']", "tags = ['local']"]);
    let lines = format!(
        r#"git init -q; git add -Af; mkdir chain; echo 1 > chain/open; cat > chain/BUILD << 'END'
genrule(name = "turned", srcs = glob(["phr*"]), outs = ["turned.out"], cmd = "rev $< > $@", {local})
genrule(name = "joined", srcs = ["turned"], outs = ["joined.out"], cmd = "cat $< > $@")
genrule(name = "free", srcs = ["open"], outs = ["free.out"], cmd = "rev $< $< > $@")
genrule(name = "later", srcs = ["free"], outs = ["later.out"], cmd = "cat $< $< > $@")
END
        echo lortnoc > chain/phrase; WHERE=--remote-only meshed control build //chain:joined
        echo yranac > chain/phrase; {hiding}; WHERE=--remote-only meshed private build //chain:all
        grep -x canary bazel-bin/chain/joined.out"#
    );
    let said = project.run(members.home(0), "first", &lines);
    assert_eq!(
        ["control", "private"].map(|it| project.counts(it)),
        [[1, 0, 1], [3, 0, 2]],
        "{said}"
    );
    assert!(said.contains(r#"send.public = ["chain/phrase"]"#), "{said}");
    assert_ne!(stored(&members, "control"), "");
    assert_eq!(stored(&members, "canary"), "");
}

#[test]
fn a_failed_build_ends_its_other_actions_in_silence() {
    let (Some(project), Some(members)) = (Project::new("double-conversion"), team()) else {
        return;
    };
    let lines = r#"mkdir own; cd own
        echo '[genrule(name = n, outs = [n + ".out"], cmd = c) for n, c in [("a", "sleep 1; false"), ("b", "sleep 1000")]]' > BUILD
        WHERE=--remote-only meshed failed build :all || echo "status $?""#;
    let said = project.run(members.home(0), "first", lines);
    assert!(said.contains("status 1"), "{said}");
    assert!(!said.contains("Tokio") && !said.contains("has ended"), "{said}");
}
