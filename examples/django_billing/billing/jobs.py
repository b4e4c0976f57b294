"""The work that Celery beat and a worker would do. Every worker of gunicorn runs these children.

With Celery, the settings had::

    CELERY_BEAT_SCHEDULE = {
        "invoices": {"task": "billing.write_invoices", "schedule": crontab(0, 6, day_of_month=1)},
        "mail": {"task": "billing.mail_invoices", "schedule": 1.0},
    }
"""

import logging

from django.conf import settings
from django.db.models import F

from billing.models import Invoice, Subscription
from otpy import Leader, NoReply, election, gen_server
from otpy.cron import Cron
from otpy.django import DatabaseElection

LOG = logging.getLogger(__name__)


def write_invoices(slot):
    """Bill each subscription once, even if the worker dies in the middle."""
    with slot.transaction():
        paying = Subscription.objects.filter(in_trial=False)
        Invoice.objects.bulk_create(Invoice(subscription=one, run=slot.id) for one in paying)


async def end_trial(customer):
    """Let a customer pay from now on. A view schedules this for each new subscription."""
    await Subscription.objects.filter(customer=customer).aupdate(in_trial=False)


class Mailer(Leader, election=DatabaseElection("mailer"), every=1.0, name="mailer"):
    """Sends the invoices. Each worker has one, and the elected one works. The state is a count."""

    def handle_tick(self, sent):
        for invoice in Invoice.objects.filter(mails=0).select_related("subscription"):
            if not election.lease().valid():  # no fence can take a mail back
                break
            LOG.info("mail to %s about %s", invoice.subscription.customer, invoice.run)
            sent += Invoice.objects.filter(pk=invoice.pk).update(mails=F("mails") + 1)
        return NoReply(sent)

    @gen_server.request
    def count(self, sent):
        return sent


EVERY_SLOT = {"promise": "at_least_once", "catch_up": "all", "overlap": "allow"}
crontab = [(settings.BILLING_SCHEDULE, write_invoices, {"name": "invoices", **EVERY_SLOT})]
children = [(Cron, {"crontab": crontab, "jobs": [end_trial]}), (Mailer, 0)]
