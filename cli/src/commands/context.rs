//! Contexts, which are saved sets of global options. The command `context` edits them, and every other command takes
//! the options of one where the command line and the environment have none.

use std::{
    collections::BTreeMap,
    env, fmt,
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    process,
};

use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};

use crate::{
    base::{fail::Failed, note::note},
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
    /// Save the global options of this command line; the first context is used from then on
    #[command(after_help = help::CONTEXT_ADD)]
    Add {
        /// Name of the context
        #[arg(value_parser = NonEmptyStringValueParser::new())]
        name: String,
        /// Replace the context if there is one of this name
        #[arg(long)]
        replace: bool,
    },
    /// Use the options of a context from now on
    Use {
        /// Name of the context
        name: String,
    },
    /// Show all contexts
    List,
    /// Remove a context
    Remove {
        /// Name of the context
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
    Failed::Usage(format!(
        "there is no context {name:?} in {}\n  `tenure context list` shows all, and `tenure context add` saves one",
        file.display()
    ))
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
                return Err(Failed::Usage(format!("there is a context {name:?} already\n  --replace replaces it")));
            }
            let context = Context::new(global)?;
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
}

impl Contexts {
    fn read(file: &Path) -> Result<Self, Failed> {
        // A folder that this user may not enter is as good as none: `sudo -u` may leave the HOME of somebody else.
        if !file.exists() {
            return Ok(Self::default());
        }
        let text = fs::read_to_string(file)
            .map_err(|error| Failed::Usage(format!("cannot read {}: {error}", file.display())))?;
        toml::from_str(&text).map_err(|error| Failed::Usage(mistake(file, &text, &error)))
    }

    fn write(&self, file: &Path) -> Result<(), Failed> {
        let failed = |error: &dyn fmt::Display| Failed::Usage(format!("cannot write {}: {error}", file.display()));
        let text = toml::to_string(self).map_err(|error| failed(&error))?;
        replace_file(file, &text).map_err(|error| failed(&error))
    }
}

/// Names the place of a mistake in the file.
fn mistake(file: &Path, text: &str, error: &toml::de::Error) -> String {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let line = before.matches('\n').count();
    let key = text.lines().nth(line).and_then(|line| line.split('=').next()).unwrap_or_default().trim();
    let message = error.message().trim().replace('\n', "; ");
    format!("{}, line {}, `{key}`: {message}", file.display(), line + 1)
}

/// Replaces a file in one step by one that only this user may read.
fn replace_file(file: &Path, text: &str) -> io::Result<()> {
    // A link stays a link.
    let file = fs::canonicalize(file).unwrap_or_else(|_| file.to_owned());
    fs::create_dir_all(file.parent().unwrap_or(&file))?;
    let new = file.with_extension(format!("{}.new", process::id()));
    let mut opened = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&new)?;
    let replaced =
        opened.write_all(text.as_bytes()).and_then(|()| opened.sync_all()).and_then(|()| fs::rename(&new, &file));
    if replaced.is_err() {
        let _ = fs::remove_file(&new);
    }
    replaced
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
        Some(Output::Name) => printer.text(&views.map(|view| format!("context/{}\n", view.name)).collect::<String>()),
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
    use std::os::unix::fs::PermissionsExt as _;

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

        assert!(folder.run(&["add", "a", "--endpoints", "c:1"]).unwrap_err().to_string().contains("--replace"));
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
}
