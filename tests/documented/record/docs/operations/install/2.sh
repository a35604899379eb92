tenured cert init
tenured cert member --cluster prod --name 'tenure-{id}' 1 2 3
tenured cert user --cluster prod admin
