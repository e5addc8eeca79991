/** Carts, and members who collect points and keep a wish list. */
import { app } from "./store.js";
// [START define]
import { Ignore, Invalid, Reject, int, nested, str } from "./writ/index.js";

const Cart = app.message("Cart", { items: int(1) });
const Add = app.message("Add", { count: int(1) });

export const carts = app.kind("cart", Cart);

// The command is an Add, and its reply is a Cart.
export const add = carts.command(Add, Cart, (c, s, cmd) => {
  if (cmd.count <= 0) throw new Invalid("count", "must be positive");
  if (s.items + cmd.count > 100) throw new Reject("CART_FULL", "a cart holds 100 items");
  s.items += cmd.count;
  return s;
});
// [END define]

const CheckOut = app.message("CheckOut", { member: str(1) });
const Member = app.message("Member", { points: int(1) });
const Join = app.message("Join", {});
const Grant = app.message("Grant", { points: int(1) });

// [START options]
export const members = app.kind("member", Member, { purgeDeleted: true, expireIdleMs: 400 * 86400 * 1000 });
// [END options]

// [START create]
export const join = members.command(Join, Member, (c, s) => {
  if (c.exists) throw new Reject("MEMBER_EXISTS", "this member has joined already", { code: "ALREADY_EXISTS" });
  return s;
});
// [END create]

// [START event]
const Earned = app.message("Earned", { points: int(1) });

export const checkOut = carts.command(CheckOut, Cart, (c, s, cmd) => {
  if (cmd.member) c.emit(members, cmd.member, Earned, { points: s.items });
  s.items = 0;
  return s;
});

members.event(Earned, (c, s, event) => {
  if (!c.exists) throw new Ignore();
  s.points += event.points;
});
// [END event]

// [START table]
const Wish = app.message("Wish", { product: str(1), count: int(2) });
const wishes = members.table("wishes", Wish);

export const wish = members.command(Wish, Wish, (c, s, { product, count }) => {
  const entry = wishes.get(c, product) ?? Wish.create({ product });
  entry.count += count;
  if (entry.count > 0) wishes.put(c, product, entry);
  else wishes.delete(c, product);
  return entry;
});
// [END table]

// [START query]
const ListWishes = app.message("ListWishes", { start: str(1) });
const Wishes = app.message("Wishes", { wishes: nested(1, Wish).repeated() });

export const listWishes = members.query(ListWishes, Wishes, (c, s, query) => {
  const page = Wishes.create();
  for (const [, entry] of wishes.range(c, query.start)) {
    page.wishes.push(entry);
    if (page.wishes.length === 50) break;
  }
  return page;
});
// [END query]

// [START private]
members.command(Grant, Member, (c, s, cmd) => {
  s.points += cmd.points;
  return s;
}, { private: true });
// [END private]
