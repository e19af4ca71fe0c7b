//! Undoes changes of a tree in which a user works at the same time.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;

use proptest::prelude::*;
use rustix::fs::FlockOperation;

use super::conflicts::Cause;
use super::tests::{Action, Build, NAMES, THREAD, action, look, start};
use super::*;
use crate::placeholder::Permissions;

#[derive(Clone, Debug)]
enum Edit {
    Append(usize),
    Overwrite(usize),
    SaveByRename(usize),
    Rename(usize, usize),
    Remove(usize),
    Chmod(usize),
}

#[derive(Clone, Debug)]
enum Turn {
    Build(Action),
    User(Edit),
}

fn turn() -> impl Strategy<Value = Turn> {
    let name = || 0..NAMES.len();
    let edit = prop_oneof![
        name().prop_map(Edit::Append),
        name().prop_map(Edit::Overwrite),
        name().prop_map(Edit::SaveByRename),
        (name(), name()).prop_map(|(from, to)| Edit::Rename(from, to)),
        name().prop_map(Edit::Remove),
        name().prop_map(Edit::Chmod),
    ];
    prop_oneof![2 => action().prop_map(Turn::Build), 1 => edit.prop_map(Turn::User)]
}

fn append(path: &Path, text: &str) -> io::Result<()> {
    File::options().append(true).create(true).open(path)?.write_all(text.as_bytes())
}

/// Makes an edit that writes `mark`. `marks` has the texts that the user has written and not destroyed.
fn edit(root: &Path, edit: &Edit, mark: String, marks: &mut Vec<String>) {
    let at = |name: &usize| root.join(NAMES[*name]);
    if let Edit::Overwrite(it) | Edit::SaveByRename(it) | Edit::Rename(_, it) | Edit::Remove(it) =
        edit
    {
        let destroyed = fs::read_to_string(at(it)).unwrap_or_default();
        marks.retain(|mark| !destroyed.contains(mark));
    }
    let written = match edit {
        Edit::Append(name) => append(&at(name), &mark),
        Edit::Overwrite(name) => fs::write(at(name), &mark),
        Edit::SaveByRename(name) => {
            let new = root.with_file_name("new");
            fs::write(&new, &mark).and_then(|()| fs::rename(new, at(name)))
        }
        Edit::Rename(from, to) => return drop(fs::rename(at(from), at(to))),
        Edit::Remove(name) => return drop(fs::remove_file(at(name))),
        Edit::Chmod(name) => {
            return drop(fs::set_permissions(at(name), PermissionsExt::from_mode(0o750)));
        }
    };
    marks.extend(written.is_ok().then_some(mark));
}

fn text_below(root: &Path) -> String {
    let all = if root.exists() { look(root) } else { Default::default() };
    all.into_values().map(|(text, ..)| text).collect()
}

fn kill(build: Build, running: Option<&BTreeSet<StepNumber>>) {
    let journal = build.undo.journal.path().to_owned();
    drop(build);
    journal::clean(&journal, FlockOperation::LockExclusive, running).unwrap();
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / 2, ..Default::default() })]

    #[test]
    fn no_text_of_the_user_is_lost(turns in prop::collection::vec(turn(), 0..24), end in 0..4) {
        let place = tempfile::tempdir().unwrap();
        let (mut build, mut marks) = (start(place.path()), Vec::new());
        let root = build.root.clone();
        build.act(&Action::Step(4, "unfinished".into()));
        // Texts that were at the outputs of later steps, and how many of these steps have finished.
        let (mut replaced, mut finished) = (Vec::new(), 0);
        for (number, turn) in turns.iter().enumerate() {
            match turn {
                Turn::Build(Action::Finish(0)) => {}
                Turn::Build(action) => {
                    match action {
                        Action::Step(name, _) => replaced.push(fs::read_to_string(root.join(NAMES[*name])).unwrap_or_default()),
                        Action::Finish(_) => finished = replaced.len().min(finished + 1),
                        _ => {}
                    }
                    build.act(action);
                }
                Turn::User(it) => edit(&root, it, format!("<{number}>"), &mut marks),
            }
        }
        // An interrupted build keeps the outputs of finished steps, whose tools have overwritten these texts.
        if end > 0 && build.undo.journal.read().unwrap().iter().all(restore::is_of_steps) {
            marks.retain(|mark| !replaced[..finished].concat().contains(mark));
        }
        let before = text_below(&root);
        match end {
            0 => drop(build.undo.undo().unwrap()),
            1 => drop(build.undo.undo_unfinished(&BTreeSet::new(), &Spared::new()).unwrap()),
            _ => {
                // The tracker's thread does this within milliseconds.
                build.undo.tracker.settle_programs().unwrap();
                kill(build, (end == 2).then_some(&BTreeSet::new()));
            }
        }
        let (after, kept) = (text_below(&root), text_below(&place.path().join("kept")));
        for mark in marks {
            let is_kept = !before.contains(&mark) && kept.contains(&mark);
            prop_assert!(after.contains(&mark) || is_kept, "{mark}: {before:?}, {after:?}, {kept:?}");
        }
    }
}

/// Runs `test` with a build and the path of a file that contains `b`.
fn with_file(test: impl FnOnce(Build, &Path)) {
    let place = tempfile::tempdir().unwrap();
    let build = start(place.path());
    let path = build.root.join("b");
    test(build, &path);
}

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(path).unwrap()
}

fn announce_write(build: &Build, path: &Path) {
    let intent = Intent::Open(libc::O_WRONLY | libc::O_CREAT);
    build.undo.change(*THREAD, (path, true), intent, || build.undo.save_content(path)).unwrap();
}

#[track_caller]
fn assert_conflict(build: &Build, path: &Path, newer: &str) {
    let (conflicts, guard) = build.undo.undo().unwrap();
    let [Conflict { cause: Cause::Changed, kept: Some(kept), .. }] = &conflicts[..] else {
        panic!("{conflicts:?}");
    };
    assert_eq!((read(path), read(kept)), (newer.to_owned(), "b".to_owned()));
    assert!(guard.refuses(path, true));
}

#[test]
fn content_is_kept_that_the_build_has_overwritten_after_a_failed_link() {
    with_file(|mut build, path| {
        build.act(&Action::Link(0, 1));
        build.act(&Action::Write(1, "x".into()));
        edit(&build.root, &Edit::SaveByRename(1), "new".to_owned(), &mut Vec::new());
        let (conflicts, _) = build.undo.undo().unwrap();
        let kept = Vec::from_iter(conflicts.iter().filter_map(|it| it.kept.as_ref()).map(read));
        assert!(read(path) == "new" && kept.iter().any(|text| text == "b"), "{kept:?}");
    });
}

#[test]
fn content_is_kept_that_the_build_has_overwritten_under_another_name() {
    with_file(|mut build, _| {
        for action in [Action::Move(1, 4), Action::Write(4, "x".into()), Action::Move(4, 1)] {
            build.act(&action);
        }
        edit(&build.root, &Edit::Append(4), "u".to_owned(), &mut Vec::new());
        let (conflicts, _) = build.undo.undo().unwrap();
        let kept = Vec::from_iter(conflicts.iter().filter_map(|it| it.kept.as_ref()).map(read));
        assert!(kept.iter().any(|text| text == "b"), "{conflicts:?}");
    });
}

#[test]
fn a_new_file_with_the_inode_number_of_a_renamed_one_may_change_its_owner() {
    with_file(|mut build, _| {
        build.act(&Action::Move(1, 4));
        let (moved, new) = (build.root.join(NAMES[4]), build.root.join("temporary"));
        assert!(build.undo.check_owner_change(&moved, true).is_err());
        announce_write(&build, &new);
        fs::write(&new, "").unwrap();
        // Whether a file system reuses a number is a matter of chance.
        build.undo.state.lock().renamed.extend(Inode::at(&new));
        build.undo.check_owner_change(&new, true).unwrap();
    });
}

#[test]
fn an_edit_with_the_same_length_and_time_stays() {
    for is_settled in [false, true] {
        with_file(|mut build, path| {
            build.act(&Action::Write(1, "x".into()));
            if is_settled {
                build.undo.tracker.settle_programs().unwrap();
            }
            let time = fs::metadata(path).unwrap().modified().unwrap();
            let mut file = File::options().write(true).open(path).unwrap();
            file.write_all(b"u").unwrap();
            file.set_modified(time).unwrap();
            drop(file);
            assert_conflict(&build, path, "u");
        });
    }
}

#[test]
fn an_edit_while_the_build_has_the_file_open_stays() {
    with_file(|build, path| {
        announce_write(&build, path);
        let mut file = File::options().append(true).open(path).unwrap();
        append(path, "u").unwrap();
        file.write_all(b"x").unwrap();
        drop(file);
        assert_conflict(&build, path, "bux");
    });
}

#[test]
fn an_edit_of_an_open_file_under_its_new_name_stays() {
    with_file(|mut build, path| {
        announce_write(&build, path);
        let mut file = File::options().append(true).open(path).unwrap();
        build.act(&Action::Move(1, 4));
        let moved = build.root.join(NAMES[4]);
        append(&moved, "u").unwrap();
        file.write_all(b"x").unwrap();
        drop(file);
        assert!(!build.undo.undo().unwrap().0.is_empty());
        assert_eq!(read(moved), "bux");
    });
}

#[test]
fn a_new_file_under_the_old_name_of_an_open_one_stays() {
    for from in [1, 4] {
        with_file(|mut build, _| {
            build.act(&Action::MoveOpen(from, 2));
            for it in [Edit::Rename(3, 2), Edit::Append(from)] {
                edit(&build.root, &it, "u".to_owned(), &mut Vec::new());
            }
            build.undo.undo().unwrap();
            assert_eq!(read(build.root.join(NAMES[from])), "u");
        });
    }
}

#[test]
fn an_edit_between_two_changes_is_restored() {
    with_file(|mut build, path| {
        build.act(&Action::Append(1, "x".into()));
        append(path, "u").unwrap();
        build.act(&Action::Write(1, "y".into()));
        assert_conflict(&build, path, "bxu");
    });
}

#[test]
fn an_edit_after_a_touch_is_no_conflict() {
    with_file(|mut build, path| {
        build.act(&Action::Append(1, String::new()));
        build.act(&Action::Touch(1));
        append(path, "u").unwrap();
        let saved = fs::metadata(path).unwrap().modified().unwrap();
        let (conflicts, guard) = build.undo.undo().unwrap();
        assert!(conflicts.is_empty() && !guard.is_active(), "{conflicts:?}");
        assert_eq!(
            (read(path), fs::metadata(path).unwrap().modified().unwrap()),
            ("bu".into(), saved)
        );
        // The second run may overwrite the file, but not the copy.
        fs::write(path, "again").unwrap();
        assert_eq!(read(guard.finish()[0].kept.as_ref().unwrap()), "bu");
    });
}

#[test]
fn a_save_between_the_check_and_the_restore_stays() {
    with_file(|build, path| {
        let (seen, backup) = (look::at(path, |_| true), build.root.join("a"));
        let attributes = Attributes::of(&fs::metadata(path).unwrap());
        append(path, "u").unwrap();
        for backup in [None, Some(backup.as_path())] {
            assert!(!replace::entry(path, &seen, backup, |_| panic!("it can return")).unwrap());
        }
        assert!(replace::content(path, &seen, &backup, attributes).unwrap().is_none());
        assert!(!replace::entry(path, &ledger::Look::Nothing, Some(&backup), |_| Ok(())).unwrap());
        assert_eq!(read(path), "bu");
    });
}

/// The cleanup process restores the file at once. Days later, its content may be the work of a user.
#[test]
fn an_unfinished_write_of_a_killed_build_is_never_discarded() {
    for (running, in_tree, in_kept) in [(Some(&BTreeSet::new()), "b", "bx"), (None, "bx", "b")] {
        with_file(|mut build, path| {
            build.act(&Action::Step(4, "unfinished".into()));
            announce_write(&build, path);
            let mut file = File::options().append(true).open(path).unwrap();
            file.write_all(b"x").unwrap();
            let journals = build.root.with_file_name("builds");
            kill(build, running);
            let [message] = &take_unreported(&journals)[..] else { panic!("one conflict") };
            let kept = message.rsplit_once(" is in ").unwrap().1;
            assert_eq!((read(path), read(kept)), (in_tree.to_owned(), in_kept.to_owned()));
            assert!(take_unreported(&journals).is_empty());
        });
    }
}

#[test]
fn a_directory_that_stays_is_reported_beside_an_unfinished_write_in_it() {
    with_file(|mut build, _| {
        build.act(&Action::Step(4, "unfinished".into()));
        build.act(&Action::MakeDirectory);
        let (own, typed) = (build.root.join("e/own"), build.root.join("e/typed"));
        announce_write(&build, &own);
        let mut file = File::create(&own).unwrap();
        file.write_all(b"x").unwrap();
        append(&typed, "u").unwrap();
        let journals = build.root.with_file_name("builds");
        kill(build, Some(&BTreeSet::new()));
        let messages = take_unreported(&journals);
        let [write, directory] = &messages[..] else { panic!("{messages:?}") };
        assert!(write.starts_with("undid an unfinished write") && !own.exists(), "{write}");
        assert!(directory.ends_with("/e: another program put files into it"), "{directory}");
        assert_eq!(read(typed), "u");
    });
}

/// The journals of mesh 0.1.0 have the same records, but no notes.
#[test]
fn without_notes_only_placeholders_are_replaced() {
    with_file(|build, path| {
        let step = build.undo.savepoint(|_| OpenRecipes::new()).unwrap();
        let (object, new) = (build.root.join("d/a"), build.root.join("new"));
        build.undo.save_entry(&object, Some(step)).unwrap();
        let thunk = mesh_protocol::name::ThunkName::of(b"thunk");
        let output = mesh_protocol::name::OutputRef { thunk, tag: "object".parse().unwrap() };
        crate::placeholder::Placeholders::new(None)
            .create(&object, output, Permissions::Predicted(0o644))
            .unwrap();
        for path in [path, &new] {
            build.undo.save_content(path).unwrap();
            append(path, "u").unwrap();
        }
        let journals = build.root.with_file_name("builds");
        kill(build, None);
        assert_eq!([read(object), read(path), read(new)], ["d/a", "bu", "u"]);
        assert_eq!(take_unreported(&journals).len(), 2);
    });
}
