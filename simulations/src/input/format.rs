//! Recognition of a file's format by its content.

/// Format of an input file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Format {
    SimGrid,
    Dax,
    OtherXml,
    WfCommons,
    Batsim,
    OtherJson,
    Dot,
    Swf,
    PegasusYaml,
    Unknown,
}

impl Format {
    /// Recognises the format. Its reader may still find the text invalid.
    pub(crate) fn of(text: &str) -> Self {
        let text = text.trim_start();
        let is_comment =
            |line: &&str| line.is_empty() || line.starts_with(['#', ';']) || line.starts_with("//");
        let line = text.lines().map(str::trim).find(|line| !is_comment(line)).unwrap_or("");
        let begins =
            |word: &str| line.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word));
        let numbers = line.split_whitespace().take_while(|word| word.parse::<f64>().is_ok());
        match line.chars().next() {
            Some('<') if text.contains("<adag") || text.contains(":adag") => Self::Dax,
            Some('<') if text.contains("<platform") => Self::SimGrid,
            Some('<') => Self::OtherXml,
            Some('{') if text.contains("\"schemaVersion\"") => Self::WfCommons,
            Some('{') if text.contains("\"profiles\"") || text.contains("\"nb_res\"") => {
                Self::Batsim
            }
            Some('{') => Self::OtherJson,
            _ if ["digraph", "strict", "graph ", "graph{", "/*"].into_iter().any(begins) => {
                Self::Dot
            }
            _ if numbers.count() > 4 || text.starts_with("; ") => Self::Swf,
            _ if text.lines().take(100).any(|line| line.starts_with("pegasus:")) => {
                Self::PegasusYaml
            }
            _ => Self::Unknown,
        }
    }

    /// Returns the message for a file of this format in a place where it does not belong.
    pub(crate) fn misplaced(self) -> String {
        let (name, place) = match self {
            Self::SimGrid => ("a SimGrid platform", "file in [platform]"),
            Self::Dax => ("a DAX workflow", "file in [workload], with kind = \"workflow\""),
            Self::Dot => ("a DOT graph", "file in [workload], with kind = \"workflow\""),
            Self::WfCommons => {
                ("a WfFormat workflow", "file in [workload], with kind = \"workflow\"")
            }
            Self::Batsim => ("a Batsim workload", "file in [workload], with kind = \"jobs\""),
            Self::Swf => ("an SWF log", "file in [workload], with kind = \"jobs\""),
            Self::OtherXml => return "this is XML, but neither DAX nor a SimGrid platform".into(),
            Self::OtherJson => {
                return "this is JSON, but has neither the schemaVersion of WfFormat nor the \
                        profiles of Batsim"
                    .into();
            }
            Self::PegasusYaml => return "the YAML workflows of Pegasus 5 are not supported".into(),
            Self::Unknown => return "the file is empty, or its format is unknown".into(),
        };
        format!("this is {name}, which a scenario names as {place}")
    }
}
