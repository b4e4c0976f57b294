"""The pauses between otpy's own attempts. ``backoff.py`` has the policy that users configure."""


class Doubling:
    """Pauses that double from ``first`` up to ``longest``. The caller keeps the present one."""

    def __init__(self, first: float, longest: float) -> None:
        self.first, self.longest = first, longest

    def after(self, pause: float) -> float:
        """Return the pause that follows ``pause``, which is 0 before the first one."""
        return min(max(self.first, 2 * pause), self.longest)

    def doubled(self, times: int) -> float:
        """Return the pause after ``times`` doublings, for a caller that counts its attempts."""
        return min(self.first * 2.0 ** min(times, 1000), self.longest)  # 2.0**1024 overflows
