Object.assign(exports, require("./common.cjs"));
