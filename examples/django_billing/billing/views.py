"""The views, and their URLs."""

from datetime import timedelta
from functools import partial

from django.db import transaction
from django.http import HttpResponse, JsonResponse
from django.urls import path
from django.utils import timezone
from django.views.decorators.http import require_POST

from billing.jobs import Mailer, end_trial
from billing.models import Subscription
from otpy import cron, gen_server


def home(request):
    """Show a page that needs no database, and so works during an outage."""
    return HttpResponse("Billing")


@require_POST
@transaction.atomic
def subscribe(request, customer, days):
    """Begin a subscription with a trial of some days. The request can be repeated."""
    Subscription.objects.get_or_create(customer=customer)
    ends = timezone.now() + timedelta(days=days)
    schedule = partial(cron.add, f"trial {customer}", end_trial, at=ends, args=[customer])
    transaction.on_commit(schedule)
    return JsonResponse({"trial_ends": ends})


def status(request):
    """Show the latest billing, on whichever worker it ran, and the mails of this worker."""
    last = cron.last_run("invoices")
    return JsonResponse(
        {"billing": last and last.state, "mails": gen_server.call("mailer", Mailer.count())}
    )


urlpatterns = [
    path("", home),
    path("subscribe/<customer>/<int:days>", subscribe),
    path("status", status),
]
