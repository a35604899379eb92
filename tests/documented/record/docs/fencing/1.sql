UPDATE report SET text = 'by 33', token = 33 WHERE id = 1 AND token <= 33;
