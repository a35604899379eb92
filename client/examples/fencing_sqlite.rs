//! A database refuses the late write of an earlier holder, because the token is a condition of each UPDATE. This works
//! wherever a write can have a condition. `cargo run --example fencing_sqlite -- FILE`

use std::time::Duration;

use rusqlite::{Connection, params};
use tenure_client::Client;

/// Writes the text unless a larger token wrote before, and tells whether it did. One statement is one transaction.
fn write(database: &Connection, token: u64, text: &str) -> Result<bool, Box<dyn std::error::Error>> {
    let token = i64::try_from(token)?; // Below 2^53, so that it fits every database.
    let rows = database
        .execute("UPDATE report SET text = ?2, token = ?1 WHERE id = 1 AND token <= ?1", params![token, text])?;
    Ok(rows == 1)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::from_env_with_credentials()?;
    let database = Connection::open(std::env::args().nth(1).unwrap_or_else(|| ":memory:".into()))?;
    database.execute_batch(
        "CREATE TABLE IF NOT EXISTS report (id INTEGER PRIMARY KEY, text TEXT, token INTEGER NOT NULL);
         INSERT OR IGNORE INTO report VALUES (1, '', 0);",
    )?;

    let first = client.lease("report").duration(Duration::from_secs(2)).acquire().await?;
    println!("first, token {}: written {}", first.token(), write(&database, first.token(), "by the first")?);
    let old_token = first.token();
    first.release().await?;

    let second = client.lease("report").duration(Duration::from_secs(2)).acquire().await?;
    println!("second, token {}: written {}", second.token(), write(&database, second.token(), "by the second")?);
    // This stands for a first holder that was paused before its last write, and goes on now.
    println!("late, token {old_token}: written {}", write(&database, old_token, "by the first, late")?);
    let text: String = database.query_row("SELECT text FROM report", [], |row| row.get(0))?;
    println!("the database says: {text}");
    second.release().await?;
    Ok(())
}
