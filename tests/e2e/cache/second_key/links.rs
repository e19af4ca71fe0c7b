//! Links in other build directories and with other patch levels, compared with real runs.

use std::fs;

use mesh_tests::{MeshHome, Random, Report, rounds, skip};

use super::Checkouts;

const OPTIONS: &[&str] = &[
    "",
    "-shared",
    "-shared -Wl,-soname,libmade.so",
    "-r",
    "-static",
    "-s",
    "-Wl,--build-id",
    "-Wl,-Map=made.map",
    "-Wl,--print-map",
    "-Wl,--trace",
    "-Wl,--dependency-file=made.map",
    "-Wl,--compress-debug-sections=zlib",
    "-fuse-ld=gold",
    "-Wl,-rpath,$PWD",
    "-Wl,-rpath,$PWD:",
    "-Wl,-rpath,\\$ORIGIN/../out",
];
const LIBRARIES: &[&str] =
    &["f.o", "$PWD/f.o", "libf.a", "$PWD/libf.a", "-L$PWD -l:libf.a", "-L. -lf", "$PWD/libf.so"];
const DIRECTORIES: &[&str] = &["ci", "out", "cmake-build/debug"];

/// Returns words that start a command with another patch level of a library that the linker loads.
fn with_update(library: &str) -> String {
    format!(
        "own=$(realpath $(ldd $(which ld) | awk '/{library}[.]so/ {{ print $3 }}'))
         mkdir -p $HOME; cp $own $HOME/other; echo 'next patch level' >> $HOME/other
         unshare --mount --propagation private sh -ec 'mount --bind $HOME/other $0; exec \"$@\"' $own"
    )
}

/// Gives each build directory the same objects and libraries, which no other round has.
fn prepare(user: &MeshHome, checkouts: &Checkouts, round: u64) {
    let main = format!("int f(void); int main(void) {{ return f() + {round}; }}\n");
    checkouts.write("p", [("a.c", main.as_str()), ("f.c", "int f(void) { return 1; }\n")]);
    let line = format!(
        "gcc -g -fPIC -fdebug-prefix-map=$PWD=. -c a.c f.c; rm -f libf.a; ar rc libf.a f.o; gcc -shared f.o -o libf.so
         for it in {}; do mkdir -p $it; touch $it/build.ninja; cp a.o f.o libf.a libf.so $it; done",
        DIRECTORIES.join(" ")
    );
    checkouts.said(user, "p", &line);
}

#[test]
fn a_link_counts_only_the_libraries_that_it_reads_or_compresses_with() {
    if !rustix::process::geteuid().is_root() {
        return skip::unable("only root can replace a library for one build");
    }
    let (user, checkouts) = (MeshHome::new(), Checkouts::new());
    prepare(&user, &checkouts, 0);
    let link = |directory: &str, enter: &str, options: &str| {
        let line =
            format!("cd {directory}; {enter} mesh build --report $REPORT -- gcc a.o f.o {options}");
        checkouts.counts(&user, "p", &line)
    };
    assert_eq!((link("ci", "", ""), link("out", "", "")), ((1, 0), (0, 1)));
    assert_eq!(link("out", &with_update("libz"), ""), (0, 1));
    assert_eq!(link("out", &with_update("libc"), ""), (1, 0));
    let compress = "-Wl,--compress-debug-sections=zlib";
    assert_eq!(link("out", "", compress), (1, 0));
    assert_eq!(link("out", &with_update("libz"), compress), (1, 0));
}

#[test]
fn random_links_equal_real_runs() {
    let (user, checkouts, mut random) = (MeshHome::new(), Checkouts::new(), Random::new());
    let updates = [String::new(), with_update("libz")];
    let updates = &updates[..if rustix::process::geteuid().is_root() { 2 } else { 1 }];
    let (root, report) = (checkouts.path("p"), checkouts.path("report"));
    let mut hits = 0;
    for round in 0..rounds(12) {
        prepare(&user, &checkouts, round);
        // The first round is one that directories share.
        let [options, library] =
            [OPTIONS, LIBRARIES].map(|it| if round == 0 { it[0] } else { *random.choose(it) });
        let maps = if round % 2 == 0 { "" } else { "--map-paths" };
        for directory in DIRECTORIES {
            let (enter, call) =
                (random.choose(updates), format!("gcc a.o {library} {options} -o made"));
            let outcome = |launcher: &str| {
                let line = format!(
                    "cd {directory}; rm -f made*; {enter} {launcher} {call} > said 2> warned"
                );
                let code = checkouts.shell(&user, "p", &line).code;
                let files = ["made", "made.map", "said", "warned"];
                (code, files.map(|it| fs::read(root.join(directory).join(it)).ok()))
            };
            // With mapped paths, the bytes of a real run are not those of the plain tool.
            let real = outcome(match maps {
                "" => "",
                _ => "env MESH_HOME=$HOME/real mesh build -q --map-paths --no-cache --",
            });
            let meshed = outcome(&format!("mesh build -q {maps} --report {} --", report.display()));
            assert_eq!(real.0, meshed.0, "{call} in {directory}");
            assert!(real.0 != Some(0) || real == meshed, "{call} in {directory} {maps}");
            hits += Report::read(&report).reused;
        }
    }
    assert!(hits >= 2, "only {hits} hits");
}
