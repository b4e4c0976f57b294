"""Tests that ``test_manual.py`` runs inside the project that it has made from the manual."""

import pytest
from shop.models import Invoice, ShopOrder, Subscription
from shop.orders import Order, Wallet

import otpy.django
from otpy import cron, horde
from otpy.testing import eventually

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def children(transactional_db, start_supervised):
    for child in otpy.django.children():
        start_supervised(child)


def test_only_a_customer_whose_trial_has_ended_gets_an_invoice(client, capsys):
    client.post("/subscribe/ada/0")
    client.post("/subscribe/bob/14")
    eventually(Subscription.objects.filter(in_trial=False).exists)
    cron.run_now("shop.jobs:write_invoices")
    eventually(Invoice.objects.filter(mails=1).exists)
    invoice = Invoice.objects.get()
    assert invoice.subscription.customer == "ada"
    assert capsys.readouterr().out == f"mailing {invoice}\n"


def test_an_order_is_paid_in_the_view_and_refunded_in_the_admin(client, django_user_model):
    def pay(card, request_id):
        headers = {"Idempotency-Key": request_id}
        return client.post("/orders/A-1/payment", {"card": card}, headers=headers)

    horde.call("shop", (Order, "A-1"), Order.place("ann", 500))
    assert pay("visa", "first").content == b"paying"
    eventually(ShopOrder.objects.filter(status="paid").exists)
    assert pay("visa", "first").content == b"paying"
    assert pay("another", "first").status_code == 422
    assert pay("visa", "second").status_code == 409

    client.force_login(django_user_model.objects.create_superuser("staff"))
    assert b"A-1" in client.get("/admin/shop/shoporder/").content
    assert client.get("/admin/shop/shoporder/add/").status_code == 403
    client.post("/admin/shop/shoporder/", {"action": "refund", "_selected_action": "A-1"})
    eventually(ShopOrder.objects.filter(status="refunded").exists)
    assert horde.call("shop", (Wallet, "ann"), Wallet.cents()) == 500
