first := must(database.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted}))
must(first.Exec("SET LOCAL tenure.repair = 'all'"))
must(first.Exec("CALL tenure.begin_hold('default/import', $1)", lease.Token()))
check(first.Commit())

tx := must(database.Begin())
must(tx.Exec("CALL tenure.begin_hold('default/import', $1)", lease.Token()))
must(tx.Exec("SELECT set_config('tenure.token', $1, true)", lease.Token()))
