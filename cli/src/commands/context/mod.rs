//! Contexts, which are saved sets of global options. The command `context` edits them, and every other command takes
//! the options of one where the command line and the environment have none.

mod file;

use std::{
    collections::BTreeMap,
    env,
    path::{Path, PathBuf},
};

use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};

use crate::{
    base::{fail::Failed, note::note, text::shown},
    commands::{global::Global, help},
    output::{
        print::{Output, Printer},
        rows::{dash, or_dash},
        table::Cell,
    },
};

const HEADERS: &[&str] = &["CURRENT", "NAME", "ENDPOINTS", "NAMESPACE"];
const WIDE: &[&str] = &["CURRENT", "NAME", "ENDPOINTS", "NAMESPACE", "CA", "CERT", "KEY", "TOKEN-FILE"];

#[derive(Debug, clap::Subcommand)]
pub(crate) enum ContextArgs {
    /// Save the given global options as a context; the first one you add becomes the current context
    #[command(after_help = help::CONTEXT_ADD)]
    Add {
        /// Context name
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Replace an existing context with the same name
        #[arg(long)]
        replace: bool,
    },
    /// Set the current context
    #[command(after_help = "Example:\n  tenure context use prod")]
    Use {
        /// Context name
        name: String,
    },
    /// List all contexts
    #[command(after_help = "Example:\n  tenure context list")]
    List,
    /// Remove a context
    #[command(after_help = "Example:\n  tenure context remove test")]
    Remove {
        /// Context name
        name: String,
    },
}

/// The contexts of a user, as the file has them.
#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct Contexts {
    /// The context that is used unless another one is named.
    current: Option<String>,
    contexts: BTreeMap<String, Context>,
}

/// A saved set of global options.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
struct Context {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    endpoints: Vec<String>,
    ca: Option<PathBuf>,
    server_id: Option<String>,
    cert: Option<PathBuf>,
    key: Option<PathBuf>,
    token_file: Option<PathBuf>,
    namespace: Option<String>,
}

/// A context as a document.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct View<'a> {
    name: &'a str,
    is_current: bool,
    endpoints: &'a [String],
    #[serde(skip_serializing_if = "Option::is_none")]
    ca: Option<&'a Path>,
    #[serde(skip_serializing_if = "Option::is_none")]
    server_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cert: Option<&'a Path>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<&'a Path>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token_file: Option<&'a Path>,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
}

#[derive(Serialize)]
struct Views<'a> {
    contexts: Vec<View<'a>>,
}

/// Returns the path of the file, which need not exist.
fn path() -> PathBuf {
    let folder = |variable| env::var_os(variable).map(PathBuf::from).filter(|folder| folder.is_absolute());
    let config = folder("XDG_CONFIG_HOME");
    config.unwrap_or_else(|| folder("HOME").unwrap_or_else(|| "/".into()).join(".config")).join("tenure/config.toml")
}

/// Completes the options of a command line with those of the context that they name, or else of the current one.
pub(crate) fn complete(global: &mut Global, is_about_nodes: bool) -> Result<(), Failed> {
    complete_from(&path(), global, is_about_nodes)
}

fn complete_from(file: &Path, global: &mut Global, is_about_nodes: bool) -> Result<(), Failed> {
    let all = Contexts::read(file)?;
    let Some(name) = global.context.as_ref().or(all.current.as_ref()) else { return Ok(()) };
    let context = all.contexts.get(name).cloned().ok_or_else(|| missing(name, file))?;
    // In the namespace of locks, every lock would be shown as a node.
    let namespace = context.namespace.filter(|_| !is_about_nodes);
    if global.endpoints.is_empty() {
        global.endpoints = context.endpoints;
    }
    // A certificate and its key come from one place.
    if global.cert.is_none() && global.key.is_none() {
        (global.cert, global.key) = (context.cert, context.key);
    }
    global.ca = global.ca.take().or(context.ca);
    global.server_id = global.server_id.take().or(context.server_id);
    global.token_file = global.token_file.take().or(context.token_file);
    global.namespace = global.namespace.take().or(namespace);
    Ok(())
}

fn missing(name: &str, file: &Path) -> Failed {
    Failed::Usage(format!("there is no context {name:?} in {}", file.display()))
        .hint("`tenure context list` shows all, and `tenure context add` saves one")
}

/// Runs a command that shows or edits contexts. `global` has the options of its command line.
pub(crate) fn run(printer: Printer, command: &ContextArgs, global: &Global) -> Result<(), Failed> {
    run_on(&path(), printer, command, global)
}

fn run_on(file: &Path, printer: Printer, command: &ContextArgs, global: &Global) -> Result<(), Failed> {
    let mut all = Contexts::read(file)?;
    let done = match command {
        ContextArgs::List => return list(printer, &all),
        ContextArgs::Add { name, replace } => {
            if all.contexts.contains_key(name) && !replace {
                return Err(Failed::Usage(format!("context {name:?} already exists")).hint("--replace replaces it"));
            }
            let context = Context::new(global)?;
            for problem in context.problems() {
                note(&format!("warning: {problem}; commands that use this context will fail until you fix this"));
            }
            if all.contexts.is_empty() {
                all.current = Some(name.clone());
            }
            all.contexts.insert(name.clone(), context);
            format!("context {name} is saved in {}", file.display())
        }
        ContextArgs::Use { name } => {
            if !all.contexts.contains_key(name) {
                return Err(missing(name, file));
            }
            all.current = Some(name.clone());
            format!("context {name} is used from now on")
        }
        ContextArgs::Remove { name } => {
            all.contexts.remove(name).ok_or_else(|| missing(name, file))?;
            if all.current.as_ref() == Some(name) {
                all.current = None;
            }
            format!("context {name} is removed")
        }
    };
    all.write(file)?;
    note(&done);
    Ok(())
}

impl Context {
    /// Makes a context of the options of a command line.
    fn new(global: &Global) -> Result<Self, Failed> {
        global.tls().map_err(Failed::Usage)?;
        let absolute = |file: &Option<PathBuf>| file.as_ref().map(std::path::absolute).transpose();
        let context = Self {
            endpoints: global.endpoints.clone(),
            ca: absolute(&global.ca)?,
            server_id: global.server_id.clone(),
            cert: absolute(&global.cert)?,
            key: absolute(&global.key)?,
            token_file: absolute(&global.token_file)?,
            namespace: global.namespace.clone(),
        };
        if context == Self::default() {
            return Err(Failed::Usage("a context needs an option, such as --endpoints, --ca or --namespace".into()));
        }
        Ok(context)
    }

    /// Returns what is wrong with the files. It is no error, because a script may bring them later.
    fn problems(&self) -> Vec<String> {
        let files = [
            ("--ca", &self.ca, "CERTIFICATE-----", "certificate"),
            ("--cert", &self.cert, "CERTIFICATE-----", "certificate"),
            ("--key", &self.key, "PRIVATE KEY-----", "private key in PEM"),
            ("--token-file", &self.token_file, "", "token"),
        ];
        let problem = |(flag, file, mark, content): (&str, &Option<PathBuf>, &str, &str)| {
            let file = file.as_ref()?;
            let problem = match tenure_text::file::bytes(file) {
                Err(error) => format!("cannot be read: {error}"),
                // A certificate in DER begins with a long sequence.
                Ok(bytes) if content == "certificate" && matches!(bytes[..], [0x30, 0x81 | 0x82, ..]) => return None,
                Ok(bytes) => match tenure_text::file::decode(&bytes) {
                    Ok(text) => {
                        (text.trim().is_empty() || !text.contains(mark)).then(|| format!("has no {content}"))?
                    }
                    Err(error) => format!("has no {content}: {error}"),
                },
            };
            Some(format!("{flag} {} {problem}", file.display()))
        };
        files.into_iter().filter_map(problem).collect()
    }
}

fn list(printer: Printer, all: &Contexts) -> Result<(), Failed> {
    let views = all.contexts.iter().map(|(name, context)| View {
        name,
        is_current: all.current.as_ref() == Some(name),
        endpoints: &context.endpoints,
        ca: context.ca.as_deref(),
        server_id: context.server_id.as_deref(),
        cert: context.cert.as_deref(),
        key: context.key.as_deref(),
        token_file: context.token_file.as_deref(),
        namespace: context.namespace.as_deref(),
    });
    match printer.output {
        Some(Output::Json | Output::Yaml) => printer.document(&Views { contexts: views.collect() }),
        Some(Output::Name) => {
            printer.text(&views.map(|view| format!("context/{}\n", shown(view.name))).collect::<String>())
        }
        None | Some(Output::Table | Output::Wide) if all.contexts.is_empty() => {
            note("There are no contexts: `tenure context add NAME` saves one.");
            Ok(())
        }
        None | Some(Output::Table | Output::Wide) => {
            let rows: Vec<_> = views.map(|view| row(&view, printer.is_wide())).collect();
            printer.text(&printer.table(if printer.is_wide() { WIDE } else { HEADERS }).print(&rows))
        }
    }
}

fn row(view: &View<'_>, wide: bool) -> Vec<Cell> {
    let mut row: Vec<Cell> = vec![
        if view.is_current { "*" } else { "" }.into(),
        view.name.into(),
        or_dash(&view.endpoints.join(",")).into(),
        view.namespace.unwrap_or("-").into(),
    ];
    if wide {
        let files = [view.ca, view.cert, view.key, view.token_file];
        row.extend(files.map(|file| Cell::from(file.map_or_else(dash, |file| file.display().to_string()))));
    }
    row
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command};

    /// A folder for the configuration of a user.
    struct Folder(tempfile::TempDir);

    impl Folder {
        fn new() -> Self {
            Self(tempfile::tempdir().unwrap())
        }

        fn file(&self) -> PathBuf {
            self.0.path().join("tenure/config.toml")
        }

        /// Runs a `context` command.
        fn run(&self, words: &[&str]) -> Result<(), Failed> {
            let cli = Cli::try_parse_from(["tenure", "context"].iter().chain(words)).unwrap();
            let Command::Context(command) = &cli.command else { panic!("{:?}", cli.command) };
            run_on(&self.file(), Printer::new(None), command, &cli.global)
        }

        /// Parses a command line, and completes it.
        fn complete(&self, words: &[&str]) -> Result<Cli, Failed> {
            let mut cli = Cli::try_parse_from(["tenure"].iter().chain(words)).unwrap();
            let is_about_nodes = cli.is_about_nodes();
            complete_from(&self.file(), &mut cli.global, is_about_nodes)?;
            Ok(cli)
        }
    }

    #[test]
    fn options_of_the_command_line_win_over_the_context_and_that_over_defaults() {
        let folder = Folder::new();
        let without = folder.complete(&["list"]).unwrap();
        assert_eq!((without.global.endpoints().len(), without.namespace()), (3, "default"));
        let files = ["--ca", "/ca.pem", "--cert", "/me.pem", "--key", "/me.key"];
        folder.run(&[&["add", "prod", "--endpoints", "a:1,b:1", "-n", "payments"][..], &files].concat()).unwrap();
        folder.run(&["add", "test", "--endpoints", "t:1"]).unwrap();

        let current = folder.complete(&["list"]).unwrap();
        assert_eq!((current.global.endpoints(), current.namespace()), (vec!["a:1".into(), "b:1".into()], "payments"));
        assert_eq!(current.global.key, Some("/me.key".into()));
        let given = folder.complete(&["list", "--endpoints", "c:1", "-n", "jobs", "--cert", "/other.pem"]).unwrap();
        assert_eq!((given.global.endpoints(), given.namespace()), (vec!["c:1".into()], "jobs"));
        assert_eq!(
            (given.global.ca, given.global.key),
            (Some("/ca.pem".into()), None),
            "the key is of another certificate"
        );
        let named = folder.complete(&["list", "--context", "test"]).unwrap();
        assert_eq!((named.global.endpoints(), named.namespace()), (vec!["t:1".into()], "default"));
        assert_eq!(folder.complete(&["nodes"]).unwrap().namespace(), "nodes");
        let error = folder.complete(&["list", "--context", "none"]).unwrap_err();
        assert!(error.to_string().starts_with("there is no context \"none\" in "), "{error}");
    }

    #[test]
    fn first_context_is_used_until_another_is_chosen() {
        let folder = Folder::new();
        let current = || Contexts::read(&folder.file()).unwrap().current;
        folder.run(&["add", "a", "--endpoints", "a:1"]).unwrap();
        folder.run(&["add", "b", "--token-file", "token", "--ca", "ca.pem"]).unwrap();
        assert_eq!(current().as_deref(), Some("a"));
        folder.run(&["use", "b"]).unwrap();
        assert_eq!(current().as_deref(), Some("b"));
        let used = folder.complete(&["list"]).unwrap().global;
        assert_eq!(used.token_file, Some(env::current_dir().unwrap().join("token")), "paths are absolute");
        assert_eq!(fs::metadata(folder.file()).unwrap().permissions().mode() & 0o777, 0o600);

        assert!(folder.run(&["add", "a", "--endpoints", "c:1"]).unwrap_err().lines().1[0].contains("--replace"));
        folder.run(&["add", "a", "--endpoints", "c:1", "--replace"]).unwrap();
        assert_eq!(folder.complete(&["list", "--context", "a"]).unwrap().global.endpoints(), ["c:1"]);
        folder.run(&["remove", "b"]).unwrap();
        assert_eq!(current(), None);
        for wrong in [&["use", "b"][..], &["remove", "b"], &["add", "c"], &["add", "c", "--cert", "a"]] {
            assert_eq!(folder.run(wrong).unwrap_err().code(), 2, "{wrong:?}");
        }
    }

    #[test]
    fn mistake_in_the_file_is_named_with_its_line_and_key() {
        let folder = Folder::new();
        fs::create_dir_all(folder.file().parent().unwrap()).unwrap();
        for (text, place) in [
            ("current = \"a\"\n[contexts.a]\nendpoint = [\"a:1\"]\n", "config.toml, line 3, `endpoint`: unknown field"),
            ("\n[contexts.a]\nca = 5\n", "config.toml, line 3, `ca`: invalid type"),
            ("current = a\n", "config.toml, line 1, `current`: "),
            ("current = “a”\n", "line 1 has a typographic quotation mark (U+201C) in column 11"),
        ] {
            fs::write(folder.file(), text).unwrap();
            let error = folder.complete(&["list"]).unwrap_err();
            assert!(error.to_string().contains(place) && error.code() == 2, "{error}");
        }
    }

    #[test]
    fn table_marks_the_current_context() {
        let context = Context { endpoints: vec!["a:1".into(), "b:1".into()], ..Context::default() };
        let view = |name, is_current| View {
            name,
            is_current,
            endpoints: &context.endpoints,
            ca: None,
            server_id: None,
            cert: None,
            key: None,
            token_file: None,
            namespace: None,
        };
        let rows = [row(&view("prod", true), false), row(&view("test", false), false)];
        assert_eq!(
            Printer::new(Some(Output::Table)).table(HEADERS).print(&rows),
            "CURRENT   NAME   ENDPOINTS   NAMESPACE\n\
             *         prod   a:1,b:1     -\n          test   a:1,b:1     -\n"
        );
    }

    #[test]
    fn changes_keep_the_comments_of_a_file_from_any_editor() {
        let folder = Folder::new();
        let text = "# Mine.\ncurrent = \"b\" # usual\n\n# Careful.\n[contexts.b]\nendpoints = [ 'b:1' ] # one\n\n\
                    [contexts.a]\nnamespace = \"a\"\n";
        fs::create_dir_all(folder.file().parent().unwrap()).unwrap();
        let saved = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        fs::write(folder.file(), saved.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let after = |words: &[&str]| folder.run(words).map(|()| fs::read_to_string(folder.file()).unwrap()).unwrap();
        let used = text.replace("\"b\" #", "\"a\" #");
        assert_eq!(after(&["use", "a"]), used);
        assert_eq!(after(&["add", "c", "-n", "c"]), format!("{used}\n[contexts.c]\nnamespace = \"c\"\n"));
        let left = after(&["remove", "a"]);
        assert!(left.starts_with("# Mine.\n") && left.contains("# Careful.\n[contexts.b]"), "{left}");
        assert!(!left.contains("current") && !left.contains("contexts.a"), "{left}");
        assert!(after(&["use", "c"]).starts_with("# Mine.\ncurrent = \"c\"\n"));
    }

    #[test]
    fn files_that_cannot_work_are_named() {
        let folder = Folder::new();
        let [ca, key, missing] = ["ca.pem", "me.key", "me.pem"].map(|name| folder.0.path().join(name));
        fs::write(&ca, "-----BEGIN CERTIFICATE-----").unwrap();
        fs::copy(&ca, &key).unwrap();
        let problems = Context { ca: Some(ca), cert: Some(missing), key: Some(key), ..Context::default() }.problems();
        let [cert, key] = &problems[..] else { panic!("{problems:?}") };
        assert!(cert.contains("me.pem cannot be read") && key.contains("me.key has no private key"), "{problems:?}");
    }
}
