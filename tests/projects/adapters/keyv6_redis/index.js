export { default } from "@keyv/redis";
