"""Models with every kind of field, default, relation and primary key."""

from uuid import uuid4

import django
from django.contrib.postgres import fields as postgres
from django.contrib.postgres.operations import HStoreExtension
from django.core.serializers.json import DjangoJSONEncoder
from django.db import connection, models
from django.db.models.functions import Now
from django.dispatch import receiver

IS_POSTGRES = connection.vendor == "postgresql"


class Size(models.TextChoices):
    BIG = "b"


class Rank(models.IntegerChoices):
    FIRST = 1


class MarkedField(models.CharField):
    """A text that is stored behind a tilde, with a dash for None."""

    def get_prep_value(self, value):
        return "-" if value is None else f"~{value.removeprefix('~')}"

    def from_db_value(self, value, expression, connection):
        return None if value in ("-", None) else value.removeprefix("~")


class ShoutedField(models.CharField):
    """A text that the database converts, as it does a geometry."""

    if django.VERSION >= (6, 1):

        def get_placeholder_sql(self, value, compiler, connection):
            return "UPPER(%s)", (value,)

    else:

        def get_placeholder(self, value, compiler, connection):
            return "UPPER(%s)"


class Typed(models.Model):
    price = models.DecimalField(max_digits=12, decimal_places=2, null=True, db_column="group by")
    at = models.DateTimeField(null=True)
    day = models.DateField(null=True)
    hour = models.TimeField(null=True)
    span = models.DurationField(null=True)
    token = models.UUIDField(null=True)
    size = models.CharField(max_length=1, choices=Size, null=True)
    rank = models.IntegerField(choices=Rank, null=True)
    ratio = models.FloatField(null=True)
    flag = models.BooleanField(null=True)
    text = models.TextField(null=True)
    data = models.JSONField(null=True, encoder=DjangoJSONEncoder)
    blob = models.BinaryField(null=True)
    address = models.GenericIPAddressField(null=True)
    file = models.FileField()
    secret = MarkedField(max_length=20, null=True)
    if IS_POSTGRES:
        words = postgres.ArrayField(models.CharField(max_length=20), null=True)
        grid = postgres.ArrayField(postgres.ArrayField(models.BigIntegerField()), null=True)
        times = postgres.ArrayField(models.DateTimeField(), null=True)
        documents = postgres.ArrayField(models.JSONField(), null=True)
        ages = postgres.IntegerRangeField(null=True)
        period = postgres.DateTimeRangeField(null=True)
        labels = postgres.HStoreField(null=True)

    class Meta:
        db_table = "Typed Things"


class Defaulted(models.Model):
    cents = models.IntegerField()
    note = models.TextField(default="none yet")
    blank = models.TextField()
    lines = models.JSONField(default=list)
    of_database = models.IntegerField(db_default=7)
    of_both = models.IntegerField(null=True, default=None, db_default=7)
    secret = MarkedField(max_length=20, default=None)
    doubled = models.GeneratedField(
        expression=models.F("cents") * 2, output_field=models.IntegerField(), db_persist=True
    )
    created = models.DateTimeField(auto_now_add=True)
    touched = models.DateTimeField(auto_now=True)
    stamped = models.DateTimeField(db_default=Now())


class Unfit(models.Model):
    shouted = ShoutedField(max_length=20, null=True)
    computed = models.DateTimeField(null=True, default=Now())


class Noted(models.Model):
    note = models.TextField()

    class Meta:
        abstract = True


class Customer(Noted):
    name = MarkedField(primary_key=True, max_length=20)


class Regular(Customer):
    class Meta:
        proxy = True


class Company(Customer):
    pass


class Profile(Noted):
    customer = models.OneToOneField(Customer, models.CASCADE, primary_key=True)


class Numbered(Noted):
    token = models.UUIDField(unique=True)


class Tokened(Noted):
    id = models.UUIDField(primary_key=True, default=uuid4)
    number = models.IntegerField(unique=True)


class Cart(Noted):
    customer = models.ForeignKey(Customer, models.CASCADE, null=True)


class Parcel(models.Model):
    cart = models.ForeignKey(Cart, models.CASCADE)


def first_customer():
    return Customer.objects.get().pk


class Ticket(Noted):
    customer = models.ForeignKey(Customer, models.CASCADE, default=first_customer)


class Unmigrated(Noted):
    later = models.IntegerField(null=True)

    class Meta:
        managed = False


if django.VERSION >= (5, 2):

    class Seat(Noted):
        pk = models.CompositePrimaryKey("customer", "number")
        number = models.IntegerField()
        customer = models.ForeignKey(Customer, models.CASCADE)


if django.VERSION >= (6, 1):

    class Label(models.Model):
        owner = models.ForeignKey(Tokened, models.DB_CASCADE)


@receiver(models.signals.pre_migrate)
def create_extension(sender, **_):
    if IS_POSTGRES and sender.name == "samples":
        with connection.schema_editor() as editor:
            HStoreExtension().database_forwards("samples", editor, None, None)
