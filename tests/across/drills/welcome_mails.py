"""Customers with threads, each of which sends its mails as short saved tasks."""

import os
import time

from otpy import GenServer, Ok, gen_server, horde
from otpy.testing import record

PATIENT = 120.0  # seconds; for a busy machine
CUSTOMERS = 50


def send_mail(number):
    record("mail", number)
    time.sleep(float(os.environ["MAIL_TIME"]))
    return number


class Customer(GenServer[list]):
    def init(self, key):
        return Ok([])

    @gen_server.request
    def welcome(self, sent, number):
        horde.start_task(send_mail, number, then=Customer.note)

    @gen_server.request
    def note(self, sent, number):
        sent.append(number)


def children():
    return [horde.child_spec(name="customers", store=os.environ["STORE"])]


def welcome(number):
    horde.call("customers", (Customer, number % CUSTOMERS), Customer.welcome(number), PATIENT)


def has_tasks():
    return any(row.tasks for row in horde.stored_states("customers", Customer))


def sent():
    return [number for row in horde.stored_states("customers", Customer) for number in row.state]
