from functools import partial

from django.contrib import admin
from django.db import transaction

from otpy import horde
from shop.models import ShopOrder
from shop.orders import Order


@admin.register(ShopOrder)
class OrderAdmin(admin.ModelAdmin):
    list_display = ("number", "status", "cents")
    list_filter = ("status",)
    actions = ("cancel",)

    @admin.action(description="Cancel selected orders", permissions=["cancel"])
    def cancel(self, request, queryset):
        for row in queryset:
            transaction.on_commit(partial(horde.call, "shop", (Order, row.number), Order.cancel()))

    def has_cancel_permission(self, request):
        return request.user.has_perm("shop.change_shoporder")

    def has_change_permission(self, request, obj=None):
        return False  # an edit of the row would not reach the order

    has_add_permission = has_delete_permission = has_change_permission
