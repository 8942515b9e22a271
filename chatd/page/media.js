/*! Generated from web/page. */
import{n}from"./rolldown-runtime.js";import{r as t}from"./transfer.js";var e=n({upload:()=>t});export{e as t};