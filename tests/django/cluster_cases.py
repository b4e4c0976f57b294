"""A test with real nodes, which ``test_manual.py`` runs inside the project of the manual."""

import django
import pytest

django.setup()

from shop.jobs import Mailer  # noqa: E402 - the nodes must set Django up first
from shop.models import Invoice, Subscription  # noqa: E402 - likewise


@pytest.mark.django_db(transaction=True)
def test_another_node_mails_the_invoice_of_the_test(cluster):
    Invoice.objects.create(subscription=Subscription.objects.create(customer="ada"))
    nodes = cluster(1)
    nodes.start("a", [Mailer])
    nodes.wait_for(Invoice.objects.filter(mails=1).exists, timeout=120)
    nodes.stop("a")
