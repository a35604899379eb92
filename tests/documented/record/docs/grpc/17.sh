PYTHONPATH=stubs python docs/examples/grpcio/holder.py
