// Runs the statements of its input in one fenced transaction (docs/fence-postgresql.md).
// Build it with a file that imports a driver. The page shows how to get the warnings of github.com/lib/pq.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"log"
	"os"
	"time"

	tenure "tenure.dev/sdk/go"
)

func main() {
	ctx := context.Background()
	client := must(tenure.New(tenure.Config{}))
	defer client.Close()
	lease := must(client.Acquire(ctx, "import", tenure.LeaseOptions{Duration: 15 * time.Second}))
	defer lease.Release(ctx)

	database := must(sql.Open("postgres", ""))

	first := must(database.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted}))
	must(first.Exec("SET LOCAL tenure.repair = 'all'"))
	must(first.Exec("CALL tenure.begin_hold('default/import', $1)", lease.Token()))
	check(first.Commit())

	tx := must(database.Begin())
	must(tx.Exec("CALL tenure.begin_hold('default/import', $1)", lease.Token()))
	must(tx.Exec("SELECT set_config('tenure.token', $1, true)", lease.Token()))
	for statements := bufio.NewScanner(os.Stdin); statements.Scan(); {
		must(tx.Exec(statements.Text()))
	}
	check(tx.Commit())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
