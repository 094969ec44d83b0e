/* Amounts (base/amount.h) within the range of a key. */
#include "conf/value.h"

#include "base/err.h"
#include "base/text.h"

int conf_amount_parse(const char *text, enum amount_kind kind, int64_t min, int64_t max,
                      bool or_auto, int64_t *out, char reason[CONF_ERROR])
{
    static const char *const nouns[] = {
        [AMOUNT_NUMBER] = "number", [AMOUNT_SIZE] = "size", [AMOUNT_DURATION] = "duration"};
    const char *fault = amount_parse(text, kind, out);
    char low[AMOUNT_TEXT], high[AMOUNT_TEXT];

    if (fault == NULL && *out >= min && *out <= max)
        return 0;
    if (fault != NULL && *fault != 0)
        return conf_refuse(reason, "\"%.80s\" %s", text, fault);
    amount_format(min, kind, low);
    amount_format(max, kind, high);
    return conf_refuse(reason, "not a %s between %s and %s%s: \"%.80s\"", nouns[kind], low, high,
                       or_auto ? ", or auto" : "", text);
}

int conf_value_number(const char *text, int64_t min, int64_t max, int64_t *out)
{
    uint64_t n;

    if (!text_parse_u64(slice_str(text), &n) || n > INT64_MAX)
        return -ERR_INVAL;
    *out = (int64_t)n;
    return *out >= min && *out <= max ? 0 : -ERR_INVAL;
}
