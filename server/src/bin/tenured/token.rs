//! `tenured token`: makes bearer tokens for programs without certificates.

use anyhow::Context as _;
use rand::TryRng as _;
use sha2::{Digest as _, Sha256};
use tenure_server::clock::SystemClock;
use tenure_text::{errln, outln};

use super::{
    args::Token,
    cert::{PRIVATE, write},
};

const ADVICE: &str = "# Add this to the file that security.client.tokens names, on every replica:";

/// Makes a token, and prints the section that makes replicas accept it.
pub(crate) fn run(command: &Token) -> anyhow::Result<()> {
    let (token, section) = new_token(command)?;
    if let Some(file) = &command.out {
        write(file, &format!("{token}\n"), PRIVATE)?;
        outln!("{ADVICE}\n{section}");
    } else {
        // The token alone is the output, so that a script can pass it on.
        outln!("{token}");
        errln!("\n{ADVICE}\n{section}");
    }
    Ok(())
}

/// Makes a token, and returns it with its section for the file of tokens.
pub(crate) fn new_token(command: &Token) -> anyhow::Result<(String, String)> {
    let mut bytes = [0; 32];
    rand::rngs::SysRng.try_fill_bytes(&mut bytes).context("the operating system returned no random numbers")?;
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let token = format!("{}{}", tenure_server::TOKEN_PREFIX, hex(&bytes));
    let quoted = |text: &str| toml::Value::from(text).to_string();
    let groups = command.groups.iter().map(|group| quoted(group)).collect::<Vec<_>>().join(", ");
    let now = SystemClock::shared().wall_unix_ms() / 1_000;
    let seconds = i64::try_from(now + u64::from(command.days) * 24 * 3600)?;
    let expires = prost_types::Timestamp { seconds, nanos: 0 };
    let section = format!(
        "[[token]]\nuser = {}\ngroups = [{groups}]\nsha256 = \"{}\"\nexpires = \"{expires}\"",
        quoted(&command.user),
        hex(&Sha256::digest(&token)),
    );
    Ok((token, section))
}
