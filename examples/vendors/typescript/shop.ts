/** The app and the messages that the recipes share. */
import { App, int, str } from "writ";

export const app = new App("shop.v1");
export const Payment = app.message("Payment", { card: str(1), amount_minor: int(2) });
export const Mail = app.message("Mail", { to: str(1), text: str(2) });
export const Text = app.message("Text", { text: str(1) });
export const Receipt = app.message("Receipt", { id: str(1) });
export const orders = app.kind("order", Receipt);
