tenured cert member --cluster prod --name 'tenure-{id}' --name tenure.kube-system.svc 1 2 3
