import { serve } from "parti";
import { Article, Customer } from "./shop.mjs";

await serve(Article, Customer);
