from tenure.integrations.django import SingletonCommand


class Command(SingletonCommand):
    min_interval = 50  # Cron starts it on every host each minute.
    max_interval = 60  # The job is overdue if no host does.

    def handle(self, *args, **options):
        print("once", self.lease.token)
