//! The manual lists the tunables as they are.

#[test]
fn the_page_of_the_scheduler_has_each_tunable_with_its_value() {
    let page = include_str!("../../../../../docs/internals/scheduler.md");
    let constants =
        include_str!("../tuning.rs").lines().filter_map(|it| it.strip_prefix("pub(super) const "));
    let expected = constants.map(|line| {
        let (name, value) = (line.split(':').next().unwrap(), line.rsplit("= ").next().unwrap());
        let value = value.trim_end_matches([')', ';']).trim_start_matches("Span::from_");
        let value =
            value.split_once('(').map_or(value.to_owned(), |(unit, it)| format!("{it} {unit}"));
        format!("`{name}` | {}", value.replace("us", "µs"))
    });
    let (_, table) = page.split_once("## Tunables").unwrap();
    let rows = table.lines().filter_map(|line| line.strip_prefix("| `"));
    let listed =
        rows.map(|row| format!("`{}", Vec::from_iter(row.split(" | ").take(2)).join(" | ")));
    assert_eq!(Vec::from_iter(listed), Vec::from_iter(expected));
}
