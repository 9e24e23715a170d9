//! SQL over all signals: results, interfaces, safety and scheduled queries.


mod postgres;
