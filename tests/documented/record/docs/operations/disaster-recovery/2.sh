tenure acquire drill --holder before-the-backup --duration 15s
tenure cluster backup prod.backup
tenured check --backup prod.backup
