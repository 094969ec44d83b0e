/* Binary search. Pure. */
#ifndef CLOCKWISE_BASE_SEARCH_H
#define CLOCKWISE_BASE_SEARCH_H

/* The first index in [low, high) at which the expression `is_before` is false, or else `high`. The expression calls
 * the index `i`, and must be true for all lower indexes and false for all higher ones. */
#define LOWER_BOUND(i, low, high, is_before)                                                       \
    __extension__({                                                                                \
        typeof((high) + 0) low_ = (low), high_ = (high);                                           \
        while (low_ < high_) {                                                                     \
            typeof(low_) i = low_ + (high_ - low_) / 2;                                            \
            if (is_before)                                                                         \
                low_ = (i) + 1;                                                                    \
            else                                                                                   \
                high_ = (i);                                                                       \
        }                                                                                          \
        low_;                                                                                      \
    })

#endif
