//! Says how to change a setting. mesh never writes the configuration file itself.

use std::path::Path;

use super::table::MachineKeys;
use super::{BuildFlags, BuildSettings, Config, JoinSettings, running, syntax};
use crate::args::JoinArgs;
use crate::home;

/// Returns the advice for words that may name a key and its value.
pub(crate) fn for_words(words: &[&str]) -> String {
    let file = home::config_file().unwrap_or_else(|_| "config.toml".into());
    let line =
        line_for(words).unwrap_or_else(|| r#"a line such as `store.quota = "50G"`"#.to_owned());
    format!(
        "to change a setting, write {line} at the top of {}; `mesh config check` lists all settings, \
         and `mesh join --slots 2` and the like change a limit at once",
        file.display()
    )
}

fn line_for(words: &[&str]) -> Option<String> {
    let config = Config::default();
    let join = JoinSettings::of(&config, &JoinArgs::default());
    let build = BuildSettings::of(&config, BuildFlags::default());
    let rows = [running::node_rows(&config, &join), build.rows(), build.send.rows()].concat();
    let words = Vec::from_iter(words.iter().flat_map(|word| word.splitn(2, '=')));
    words.windows(2).find_map(|pair| {
        let (name, value) = (pair[0].trim_start_matches('-').replace('_', "-"), pair[1]);
        let key =
            rows.iter().find(|it| it.key == name || it.key.ends_with(&format!(".{name}")))?.key;
        let forms = [value.to_owned(), format!("{value:?}"), format!("[{value:?}]")];
        let mut lines = forms.into_iter().map(|value| format!("{key} = {value}"));
        let line = lines.find(|line| syntax::parse::<MachineKeys>(line, Path::new("")).is_ok())?;
        Some(format!("`{line}`"))
    })
}
