//! Commands whose store is on a full disk.

use std::path::Path;
use std::process::Command;

use mesh_tests::{Finished, MeshHome, Project, With, binary, finished, skip};

/// Runs a script in its own mount namespace, with a file system of this size at `MESH_HOME`. Returns `None`
/// if this machine does not allow that.
fn with_own_mounts(
    project: &Project,
    home: &Path,
    size_kib: u64,
    script: &str,
) -> Option<Finished> {
    let is_root = Command::new("id").arg("-u").output().unwrap().stdout == b"0\n";
    let how: &[&str] = if is_root { &["-m"] } else { &["-U", "-r", "-m"] };
    let script = format!(
        "mount -t tmpfs -o size={size_kib}k tmpfs \"$MESH_HOME\" || exit {CANNOT}\n{script}"
    );
    let mut command = project.command("unshare");
    command.args(how).args(["sh", "-uc", &script]);
    command.env("MESH_HOME", home).env("MESH", binary()).env("REPORT", project.report_path());
    let output = command.output().unwrap();
    let finished = finished(output);
    match finished.code {
        Some(CANNOT) | None => None,
        // unshare itself failed.
        Some(1) if finished.stderr.starts_with("unshare:") => None,
        _ => Some(finished),
    }
}

const CANNOT: i32 = 99;

/// Builds on the full disk, and then checks the store and builds again with more space.
const SCRIPT: &str = r#"
"$MESH" build --report "$REPORT" -- make plain cxx 2> ../said > /dev/null
echo "full $?"
grep -qiE 'no space left|disk is full' ../said "$REPORT" && echo named || echo hidden
mount -o remount,size=1g "$MESH_HOME"
"$MESH" store verify >> ../said 2>&1; echo "verify $?"
"$MESH" build -- make plain cxx > /dev/null 2>> ../said; echo "again $?"
cat ../said "$REPORT" >&2
"#;

fn size_kib(path: &Path) -> u64 {
    let asked = Command::new("du").args(["-sk", "--apparent-size"]).arg(path).output().unwrap();
    let text = String::from_utf8(asked.stdout).unwrap();
    text.split_whitespace().next().unwrap().parse().unwrap()
}

#[test]
fn a_build_on_a_full_disk_reports_it_and_leaves_a_good_store() {
    let project = Project::own("corner");
    let plain = project.build(With::Plain, "make plain cxx").ok().snapshot;
    let roomy = MeshHome::new();
    project.reset();
    project.build(With::Lazy(&roomy), "make plain cxx").ok();
    let needed = size_kib(roomy.home());
    for percent in [2, 25, 40] {
        project.reset();
        let mesh = MeshHome::new();
        let Some(done) = with_own_mounts(&project, mesh.home(), needed * percent / 100, SCRIPT)
        else {
            return skip::unable("no file system can be mounted here");
        };
        let context = format!("{percent} % of {needed} KiB: {done:#?}");
        let lines: Vec<&str> = done.stdout.lines().collect();
        // The build may continue without the store or fail, but it must report the reason.
        assert!(["full 0", "full 2", "full 73"].contains(&lines[0]), "{context}");
        assert_eq!(lines[1..], ["named", "verify 0", "again 0"], "{context}");
        plain.differences(&project.snapshot(), &[]).assert_none(context);
    }
}

/// Runs a command on a disk with 0, 1, 2 … free blocks until it leaves some free, so that each of its writes
/// fails once. Each test defines the functions that the script calls; [`DEFAULTS`] has the others.
const STEPS: &str = r#"
cd "$MESH_HOME/.."
prepare > prepared 2>&1 || { cat prepared >&2; exit 1; }
[ $anew = no ] || cp -a "$MESH_HOME/." state
free=0
while :; do
  [ $anew = no ] || { rm -rf "$MESH_HOME"/* && cp -a state/. "$MESH_HOME"; }
  before > prepared 2>&1 || { echo "$free: preparation failed"; cat prepared >&2; }
  cat /dev/zero > "$MESH_HOME/fill" 2> /dev/null
  truncate -s "-$((free * 4096))" "$MESH_HOME/fill"
  act > out 2> said; code=$?
  left=$(stat -f -c %f "$MESH_HOME")
  case " $codes " in
    *" $code "*) ;;
    *) echo "$free: exit code $code";;
  esac
  if [ $code = 0 ]; then
    is_done || echo "$free: reported success without a result"
  else
    grep -qiE "no space left" said || echo "$free: the error has no reason"
    grep -q "$MESH_HOME" said || echo "$free: the error does not name the disk"
    grep -q '^hint: ' said || echo "$free: the error has no hint"
    sed "s/^/$free: /" said >&2
  fi
  rm "$MESH_HOME/fill"
  again > out 2> said && is_done || { echo "$free: failed with free space"; cat said >&2; }
  after 2> /dev/null
  "$MESH" store verify > verified 2>&1 || { echo "$free: the store is damaged"; cat verified >&2; }
  [ $free -ge $most ] && break
  [ $code = 0 ] && [ "$left" -gt 0 ] && [ $most = 999 ] && break
  free=$((free + 1 + free / 4))
done
echo "steps up to $free"
"#;

const DEFAULTS: &str = r#"
codes='0 73'
anew=yes
most=999
prepare() { :; }
before() { :; }
again() { act; }
after() { :; }
serve() { "$MESH" join --detach --no-mdns --listen /ip4/127.0.0.1/tcp/0 "$@"; }
"#;

/// Runs [`STEPS`] on a disk of this size with the functions of a test. Returns the number of blocks that the
/// command needed.
fn needed_blocks(size_kib: u64, functions: &str) -> Option<u32> {
    let project = Project::made([
        ("file", "x".repeat(9_000).as_str()),
        ("Makefile", "all: a.o b.o\n\tar rcs all.a a.o b.o\n%.o: %.c\n\t$(CC) -c -o $@ $<\n"),
        ("a.c", "int a(void) { return 1; }\n"),
        ("b.c", "int b(void) { return 2; }\n"),
    ]);
    let place = MeshHome::new();
    let home = place.home().join("home");
    std::fs::create_dir(&home).unwrap();
    std::fs::create_dir(place.home().join("state")).unwrap();
    let script = format!("PROJECT=$PWD\n{DEFAULTS}\n{functions}\n{STEPS}");
    let Some(done) = with_own_mounts(&project, &home, size_kib, &script) else {
        skip::unable("no file system can be mounted here");
        return None;
    };
    let blocks = done.stdout.strip_prefix("steps up to ").and_then(|it| it.trim().parse().ok());
    assert!(blocks.is_some(), "{}\n{}", done.stdout, done.stderr);
    blocks
}

const SMALL_KIB: u64 = 8 * 1024;

#[test]
fn init_on_a_full_disk_succeeds_or_names_the_disk() {
    let functions = r#"
act() { "$MESH" init --name desk; }
is_done() { "$MESH" peers | grep -q desk; }
again() { "$MESH" leave --force; act; }
"#;
    // Two keys and the record of the membership.
    assert!(needed_blocks(SMALL_KIB, functions).is_none_or(|blocks| blocks >= 3));
}

#[test]
fn join_on_a_full_disk_succeeds_or_names_the_disk() {
    let functions = r#"
founder() { MESH_HOME="$PROJECT/../founder" "$@"; }
prepare() {
  founder "$MESH" init --name founder && founder serve && ticket=$(founder "$MESH" invite --uses 99)
}
trap 'founder "$MESH" stop; "$MESH" stop' EXIT
act() { serve "$ticket"; }
is_done() { "$MESH" peers | grep -q founder; }
again() { "$MESH" stop; act; }
after() { "$MESH" stop; }
"#;
    assert!(needed_blocks(SMALL_KIB, functions).is_none_or(|blocks| blocks >= 3));
}

#[test]
fn invite_on_a_full_disk_succeeds_or_names_the_disk() {
    let functions = r#"
prepare() { "$MESH" init --name desk; }
before() { serve; }
trap '"$MESH" stop' EXIT
act() { "$MESH" invite; }
is_done() { "$MESH" tickets | grep -q .; }
after() { "$MESH" stop; }
"#;
    assert!(needed_blocks(SMALL_KIB, functions).is_none_or(|blocks| blocks >= 1));
}

#[test]
fn put_on_a_full_disk_succeeds_or_names_the_disk() {
    let functions = r#"
act() { "$MESH" put --pin "$PROJECT/file"; }
is_done() { "$MESH" cat "$(cut -d ' ' -f 1 out)" | cmp - "$PROJECT/file"; }
"#;
    // The file alone needs three blocks.
    assert!(needed_blocks(SMALL_KIB, functions).is_none_or(|blocks| blocks >= 4));
}

#[test]
fn run_on_a_full_disk_succeeds_or_names_the_disk() {
    let functions = r#"
prepare() { "$MESH" run -- true; }
act() { (cd "$PROJECT" && rm -f copy && "$MESH" run -i file -o copy -- cp file copy); }
is_done() { cmp "$PROJECT/file" "$PROJECT/copy"; }
"#;
    assert!(needed_blocks(SMALL_KIB, functions).is_none_or(|blocks| blocks >= 3));
}

#[test]
fn a_large_output_on_a_full_disk_names_the_disk() {
    let functions = r#"
act() { (cd "$PROJECT" && rm -f big && "$MESH" run -i /usr/bin/seq -o big -- sh -c 'seq 600000 > big'); }
is_done() { seq 600000 | cmp - "$PROJECT/big"; }
"#;
    assert!(needed_blocks(2 * SMALL_KIB, functions).is_none_or(|blocks| blocks >= 950));
}

/// The collection itself needs no free space.
#[test]
fn gc_frees_space_on_a_full_disk() {
    let functions = r#"
codes=0
prepare() {
  for n in 1 2 3 4 5; do echo $n | cat - "$PROJECT/file" | "$MESH" put -; done
  # A collection keeps objects that were used recently.
  find "$MESH_HOME/store/blobs" -type f -exec touch -a -d '3 hours ago' {} +
}
act() { "$MESH" gc --quota 0; }
is_done() { ! find "$MESH_HOME/store/blobs" -type f | grep -q .; }
"#;
    needed_blocks(SMALL_KIB, functions);
}

/// The toolchain is already in the store, so the build adds little. An index that cannot grow is removed,
/// which frees space, so the number of steps is fixed.
#[test]
fn a_build_on_a_full_disk_is_correct_or_names_the_disk() {
    let functions = r#"
codes='0 2 73'
anew=no
most=4
build() { (cd "$PROJECT" && rm -f ./*.o all.a && "$MESH" make); }
prepare() { build; }
before() { echo "int b(void) { return $free + 3; }" > "$PROJECT/b.c"; }
act() { build; }
is_done() { (cd "$PROJECT" && cc -c -o plain b.c && ar p all.a b.o | cmp - plain); }
"#;
    needed_blocks(256 * 1024, functions);
}

/// Objects that nobody uses make space for new ones, also while a node runs.
#[test]
fn a_small_disk_holds_the_newest_objects() {
    let script = r#"
put() {
  # A collection keeps objects that were used in the last second.
  find "$MESH_HOME" -path '*/blobs/*' -type f -exec touch -a -d '3 hours ago' {} +
  head -c 3M /dev/urandom > ../new; "$MESH" put ../new
}
for n in 1 2 3 4 5 6; do put > ../name || exit; done
"$MESH" cat "$(cut -d ' ' -f 1 ../name)" | cmp - ../new
"$MESH" init --name desk > /dev/null
"$MESH" join --detach --no-mdns --listen /ip4/127.0.0.1/tcp/0 > /dev/null 2>&1
trap '"$MESH" stop 2> /dev/null' EXIT
for n in 1 2 3 4; do put > ../name || exit; done
"$MESH" cat "$(cut -d ' ' -f 1 ../name)" | cmp - ../new
"$MESH" store verify > /dev/null && echo good
"#;
    let project = Project::made([("file", "")]);
    let mesh = MeshHome::new();
    let Some(done) = with_own_mounts(&project, mesh.home(), 2 * SMALL_KIB, script) else {
        return skip::unable("no file system can be mounted here");
    };
    assert_eq!(done.stdout, "good\n", "{}", done.stderr);
}

/// The node runs no thunks of others while there is no space for their outputs, and continues by itself.
#[test]
fn a_node_on_a_full_disk_shares_nothing() {
    let script = r#"
"$MESH" init --name desk > /dev/null
"$MESH" join --detach --no-mdns --listen /ip4/127.0.0.1/tcp/0 > /dev/null 2>&1
trap '"$MESH" stop 2> /dev/null' EXIT
full() { "$MESH" status | grep -q 'disk nearly full'; }
full && echo 'full too early'
cat /dev/zero > "$MESH_HOME/fill" 2> /dev/null
until full; do :; done
rm "$MESH_HOME/fill"
while full; do :; done
echo shares
"#;
    let project = Project::made([("file", "")]);
    let mesh = MeshHome::new();
    let Some(done) = with_own_mounts(&project, mesh.home(), SMALL_KIB, script) else {
        return skip::unable("no file system can be mounted here");
    };
    assert_eq!(done.stdout, "shares\n", "{}", done.stderr);
}

/// Submits a job whose output does not fit on the disk of its first leader.
const FULL_LEADER: &str = r#"
set -e; homes=$MESH_HOME; trap 'kill $nodes' EXIT
for name in owner one two; do
  mkdir $homes/$name; mount -t tmpfs -o size=20g,mode=700 tmpfs $homes/$name
  MESH_HOME=$homes/owner
  if [ $name = owner ]; then "$MESH" init --name owner >&2; else set -- $("$MESH" invite --role member) --name $name; fi
  MESH_HOME=$homes/$name "$MESH" join "$@" --no-mdns --listen /ip4/127.0.0.1/tcp/0 2> $name.log & nodes="${nodes:-} $!"
  until grep -qs 'member of the mesh' $name.log; do kill -0 $!; sleep 0.05; done
done
"$MESH" submit -o out -- bash -c 'read -t 2 <> <(:); printf %30000000s > out' 2> said >&2
leader=$(sed -n 's/.*kept by \([a-z]*\).*/\1/p' said)
mount -o remount,size=20m $homes/$leader
"$MESH" attach
stat -c %s out
"#;

#[test]
fn a_leader_with_a_full_disk_leaves_its_job_to_another_keeper() {
    let (project, mesh) = (Project::made([("in", "")]), MeshHome::new());
    match with_own_mounts(&project, mesh.home(), 64, FULL_LEADER) {
        Some(done) => assert_eq!(done.ok(), "30000000"),
        None => skip::unable("no file system can be mounted here"),
    }
}
