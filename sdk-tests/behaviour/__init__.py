"""The suite of behaviour, which puts the drivers of all SDKs through the same scenes. behave.py starts it."""
