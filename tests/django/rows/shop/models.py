from django.db import models


class ShopOrder(models.Model):
    number = models.CharField(primary_key=True, max_length=20)
    status = models.CharField(max_length=20, db_index=True)
    cents = models.PositiveIntegerField()
