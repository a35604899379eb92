TABLE tenure.protected;
