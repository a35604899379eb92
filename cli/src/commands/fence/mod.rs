//! The `fence` command: prints what makes a resource refuse the writes of earlier holders. It calls no replica.
//!
//! **Invariant**: a name that the user gives appears in the SQL only as a string constant.

use clap::builder::NonEmptyStringValueParser;

use crate::{
    base::{fail::Failed, note::note},
    output::print::Printer,
};

const ROUTINES: &str = concat!(
    include_str!("postgresql/prepare.sql"),
    include_str!("postgresql/holds.sql"),
    include_str!("postgresql/record.sql"),
    include_str!("postgresql/triggers.sql"),
    include_str!("postgresql/protect.sql"),
);
const EXAMPLES: &str = "\
Examples:
  tenure fence postgresql import --table orders | psql -v ON_ERROR_STOP=1
Each holder then runs CALL tenure.begin_hold('default/import', TOKEN), and sets tenure.token in its sessions.
To list the protected tables, query the tenure.protected view.";

#[derive(clap::Subcommand, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) enum Fence {
    /// Print SQL that allows only the latest lease holder to write to the given tables
    #[command(after_help = EXAMPLES)]
    Postgresql {
        /// Lease name
        name: String,
        /// Table to protect, in SQL syntax, such as sales.orders (repeatable)
        #[arg(long = "table", value_name = "TABLE", required = true, value_parser = NonEmptyStringValueParser::new())]
        tables: Vec<String>,
        /// Role that may call `tenure.begin_hold`, in addition to the role that runs the SQL (repeatable)
        #[arg(long = "writer", value_name = "ROLE", value_parser = NonEmptyStringValueParser::new())]
        writers: Vec<String>,
    },
}

pub(crate) fn print(printer: Printer, namespace: &str, command: &Fence) -> Result<(), Failed> {
    let Fence::Postgresql { name, tables, writers } = command;
    // Nobody could hold a lease of such a name, so nobody could write to the tables.
    let is_name = |text: &str| text.starts_with("x--") || tenure_client::safe_name(text) == text;
    if !is_name(namespace) || !is_name(name) {
        return Err(Failed::Usage(format!("no lease can have the name {name:?} in the namespace {namespace:?}"))
            .hint("use lower-case letters, digits, - and ., and specify the namespace with -n"));
    }
    if printer.output.is_some() {
        note("warning: --output has no effect on this command; remove it");
    }
    let list = |names: &[String]| names.iter().map(|name| constant(name)).collect::<Vec<_>>().join(", ");
    let (lease, tables, writers) = (constant(&format!("{namespace}/{name}")), list(tables), list(writers));
    printer.text(&format!(
        "{ROUTINES}\nCALL tenure.install({lease}, ARRAY[{tables}]::regclass[], ARRAY[{writers}]::regrole[]);\nCOMMIT;\n"
    ))
}

/// Returns a string constant that means the same with any setting of `standard_conforming_strings`.
fn constant(text: &str) -> String {
    let escape = |character: char| match character {
        '\'' | '\\' => format!("{character}{character}"),
        _ if character.is_control() => format!("\\u{:04x}", u32::from(character)),
        _ => character.to_string(),
    };
    format!("E'{}'", text.chars().map(escape).collect::<String>())
}
