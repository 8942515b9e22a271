/*! Generated from web/page. */
import{a as e}from"./webcrypto.js";var t=e(((e,t)=>{t.exports={}}));export default t();