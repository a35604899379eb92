use rusqlite::{Connection, params};

fn write(database: &Connection, token: u64, text: &str) -> Result<bool, Box<dyn std::error::Error>> {
    let token = i64::try_from(token)?;
    let rows = database
        .execute("UPDATE report SET text = ?2, token = ?1 WHERE id = 1 AND token <= ?1", params![token, text])?;
    Ok(rows == 1)
}
