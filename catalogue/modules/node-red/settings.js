const { readFileSync } = require("node:fs");
// A dependency of Node-RED, found through the image's NODE_PATH.
const { hashSync } = require("bcryptjs");

const readSecret = (name) => readFileSync(`/run/secrets/${name}`, "utf8");

module.exports = {
  uiHost: "0.0.0.0",
  uiPort: 1880,
  adminAuth: {
    type: "credentials",
    users: [{ username: "admin", password: hashSync(readSecret("admin")), permissions: "*" }],
  },
  credentialSecret: readSecret("key"),
  flowFilePretty: true,
  functionExternalModules: true,
};
