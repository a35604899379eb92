warn := func(notice *pq.Error) { log.Println(notice.Severity, notice.Message, notice.Hint) }
database := sql.OpenDB(pq.ConnectorWithNoticeHandler(must(pq.NewConnector("")), warn))
