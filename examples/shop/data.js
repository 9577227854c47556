import { connect } from "@dkv/client";

export const client = await connect();

// Each shop is a tenant. These declarations cover all shops, also the shops that open later.
export const orders = client.tenants.collection("orders/", undefined, {
  indexes: { newest: { fields: ["user", "createdAt"] } },
});
export const receipts = client.tenants.queue("receipts");
