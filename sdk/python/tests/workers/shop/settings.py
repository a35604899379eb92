from journal import CLIENT

INSTALLED_APPS = ["shop"]
TENURE = CLIENT
