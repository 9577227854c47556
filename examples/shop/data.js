import { connect } from "@dkv/client";

export const client = await connect();
export const orders = client.json("orders/", undefined, {
  indexes: { newest: { fields: ["user", "createdAt"] } },
});
