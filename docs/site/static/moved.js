// Forwards a visitor whose link leads to a page or a heading that has moved: see moved.txt.
function followMove() {
  const target = document.getElementById(location.hash.slice(1));
  const notice = target?.closest(".moved") ?? document.querySelector(".moved-page");
  const link = notice?.querySelector("a");
  if (link) location.replace(link.href);
}
addEventListener("DOMContentLoaded", followMove);
addEventListener("hashchange", followMove);
