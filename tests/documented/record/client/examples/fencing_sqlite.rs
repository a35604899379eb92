//! A database rejects a former holder's late write, because each UPDATE checks the token. This works with any store
//! that supports conditional writes. `cargo run --example fencing_sqlite -- FILE`

use std::time::Duration;

use rusqlite::{Connection, params};
use tenure_client::Client;

/// Writes the text unless a larger token was seen, and returns whether it did. The single statement is atomic.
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
    // Simulates the first holder resuming after a pause just before its last write.
    println!("late, token {old_token}: written {}", write(&database, old_token, "by the first, late")?);
    let text: String = database.query_row("SELECT text FROM report", [], |row| row.get(0))?;
    println!("the database says: {text}");
    second.release().await?;
    Ok(())
}
