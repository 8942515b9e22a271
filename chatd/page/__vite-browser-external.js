/*! Generated from web/page. */
import{i as e}from"./webcrypto.js";var t=e(((e,t)=>{t.exports={}}));export default t();