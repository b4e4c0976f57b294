"""Subscriptions and their invoices."""

from django.db import models


class Subscription(models.Model):
    """The subscription of a customer, which is free during its trial."""

    customer = models.CharField(max_length=100, unique=True)
    in_trial = models.BooleanField(default=True)


class Invoice(models.Model):
    """The invoice of a subscription for one run of the billing."""

    subscription = models.ForeignKey(Subscription, models.CASCADE)
    run = models.CharField(max_length=100)
    mails = models.IntegerField(default=0)
